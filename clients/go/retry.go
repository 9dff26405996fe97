package merganser

import (
	"errors"
	"math"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

// The retry policy. It does no I/O; the tables in clients/conformance define it.

const (
	firstPause = 20 * time.Millisecond
	maxPause   = time.Second
	// releasedTimeoutReason is how nodes before release 0.1.4 report that a plugin's time ran out.
	releasedTimeoutReason = "no answer before the request's deadline"
	// With less time left than minSlowAttempt, the attempt that the plugin outlasted already had about all of it.
	minSlowAttempt = time.Second
)

// retryState is the state of a request after an attempt has failed.
type retryState struct {
	attempts, maxAttempts int
	node, nodes           int // the node that was just tried, and how many there are
	remaining             time.Duration
}

// next returns where and when to retry after err, if at all. jitter is between 0 and 1.
func (s retryState) next(err *Error, jitter float64) (node int, after time.Duration, retry bool) {
	// Another node may be healthy, so most failures do not back off until each has been tried once.
	firstRound := s.attempts < s.nodes
	node, after = (s.node+1)%s.nodes, pause(s.attempts, jitter)
	switch err.Code {
	case ErrUnavailable, ErrLate, ErrNotServing:
		if firstRound {
			after = 0
		}
	case ErrServer, ErrDiskFull, ErrClockSkew, ErrStale, ErrUnknownSeal:
		// These are local to one node, and waiting there does not help.
		if !firstRound {
			return 0, 0, false
		}
		after = 0
	case ErrNotEnoughReplicas:
		// One node may be partitioned. If a second one reaches too few replicas, they are probably down.
		if firstRound && s.attempts == 1 {
			after = 0
		}
	case ErrNoMajority:
	case ErrUncertain:
		if err.isForgotten() {
			return 0, 0, false
		}
		// The same node recognizes the request id, but may be cut off from its peers.
		if !err.cancelsDuplicates || err.Problem.GetUncertain().GetCause() != pb.Uncertain_CAUSE_UNACKNOWLEDGED {
			node = s.node
		}
	case ErrOverloaded, ErrKeyTooHot:
		after = max(after, err.retryAfter())
	case ErrUnresolved:
		if !err.isPluginTimeout() || s.remaining < minSlowAttempt {
			return 0, 0, false
		}
		node, after = s.node, 0
	default:
		return 0, 0, false
	}
	return node, after, s.attempts < s.maxAttempts && after < s.remaining
}

// isPluginTimeout reports whether an attempt ran out of time while the plugin was at work.
func (e *Error) isPluginTimeout() bool {
	return isTimeout(e.Problem.GetUnresolved().GetCause(), e.Problem.GetUnresolved().GetReason())
}

func isTimeout(cause pb.Unresolved_Cause, reason string) bool {
	if cause == pb.Unresolved_CAUSE_UNSPECIFIED {
		return reason == releasedTimeoutReason
	}
	return cause == pb.Unresolved_CAUSE_TIMED_OUT
}

// isForgotten reports whether the key no longer shows if an earlier attempt took effect.
func (e *Error) isForgotten() bool {
	return e.Problem.GetUncertain().GetCause() == pb.Uncertain_CAUSE_FORGOTTEN
}

// isRetryable reports whether another attempt may have a different result.
func (e *Error) isRetryable() bool {
	_, _, retry := retryState{attempts: 1, maxAttempts: 2, nodes: 2, remaining: math.MaxInt64}.next(e, 0)
	return retry
}

// isTransient reports whether a call has failed, and its last attempt for a reason that may pass.
func isTransient(err error) bool {
	e, ok := errors.AsType[*Error](err)
	if ok && e.last != nil {
		e = e.last
	}
	return ok && e.isRetryable()
}

// pause returns the exponential backoff, of which jitter keeps between half and all.
func pause(attempts int, jitter float64) time.Duration {
	doubled := min(firstPause<<min(attempts-1, 16), maxPause)
	return time.Duration(float64(doubled) * (0.5 + jitter/2))
}

// writeEffect tracks whether any attempt of a write may have taken effect.
type writeEffect struct {
	unknown *Error // the most informative attempt whose effect is unknown
}

func (w *writeEffect) record(err *Error) {
	if err.unknownEffect && (w.unknown == nil || err.Problem.GetUncertain().GetDot() != nil) {
		w.unknown = err
	}
}

// outcome returns the error to report if the last attempt failed with last.
func (w *writeEffect) outcome(last *Error) *Error {
	// An atomic keyspace can rule out that an earlier attempt took effect.
	if w.unknown == nil || last.Problem.GetChanged().GetConclusive() {
		return last
	}
	if last.isForgotten() {
		last.Problem.GetUncertain().Dot = w.unknown.Problem.GetUncertain().GetDot()
		return last
	}
	message := "the write may or may not take effect: " + w.unknown.describe()
	if last != w.unknown {
		message += "; a later attempt failed: " + last.describe()
	}
	return &Error{Code: ErrUncertain, Message: message, Problem: w.unknown.Problem, cause: last.cause, last: last, unknownEffect: true}
}
