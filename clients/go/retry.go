package merganser

import (
	"errors"
	"slices"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

// The retry policy. The node advises whether and where to retry, and the tables in clients/conformance define when.

const (
	firstPause = 20 * time.Millisecond
	maxPause   = time.Second
	// With less time left than minSlowAttempt, the attempt that the plugin outlasted already had about all of it.
	minSlowAttempt = time.Second
)

// lastingFailures will not pass within a request's timeout, so each node is tried only once.
var lastingFailures = []Code{ErrServer, ErrDiskFull, ErrClockSkew, ErrStale, ErrUnknownSeal}

// retryState is the state of a request after an attempt has failed.
type retryState struct {
	attempts, maxAttempts int
	node, nodes           int // the node that was just tried, and how many there are
	remaining             time.Duration
}

// next returns where and when to retry after err, if at all. jitter is between 0 and 1.
func (s retryState) next(err *Error, jitter float64) (node int, after time.Duration, retry bool) {
	firstRound := s.attempts < s.nodes
	node, after = (s.node+1)%s.nodes, pause(s.attempts, jitter)
	switch {
	case err.isPluginTimeout():
		return s.node, 0, s.attempts < s.maxAttempts && s.remaining >= minSlowAttempt
	case !err.isRetryable(), !firstRound && slices.Contains(lastingFailures, err.Code):
		return 0, 0, false
	case err.advice() == pb.Problem_RETRY_SAME_NODE:
		// The same node recognizes the request id, but may be cut off from its peers.
		if !err.cancelsDuplicates || err.Problem.GetUncertain().GetCause() != pb.Uncertain_CAUSE_UNACKNOWLEDGED {
			node = s.node
		}
	case err.Code == ErrOverloaded, err.Code == ErrKeyTooHot:
		after = max(after, err.retryAfter())
	case err.Code == ErrNoMajority, err.Code == ErrNotEnoughReplicas && s.attempts > 1:
		// One node may be partitioned. If a second one reaches too few replicas, they are probably down.
	case firstRound:
		// Another node may be healthy, so do not back off until each has been tried once.
		after = 0
	}
	return node, after, s.attempts < s.maxAttempts && after < s.remaining
}

// isPluginTimeout reports whether an attempt ran out of time while the plugin was at work.
func (e *Error) isPluginTimeout() bool {
	return e.Problem.GetUnresolved().GetCause() == pb.Unresolved_CAUSE_TIMED_OUT
}

// isForgotten reports whether the key no longer shows if an earlier attempt took effect.
func (e *Error) isForgotten() bool {
	return e.Problem.GetUncertain().GetCause() == pb.Uncertain_CAUSE_FORGOTTEN
}

// advice returns where to retry: what the node has said, or else the default for a failure that arose here.
func (e *Error) advice() pb.Problem_Retry {
	switch {
	case e.Problem.GetRetry() != pb.Problem_RETRY_UNSPECIFIED:
		return e.Problem.GetRetry()
	case e.Code == ErrUncertain, e.isPluginTimeout():
		return pb.Problem_RETRY_SAME_NODE
	case e.Code == ErrUnavailable, e.Code == ErrServer:
		return pb.Problem_RETRY_OTHER_NODE
	}
	return pb.Problem_RETRY_NO
}

// isRetryable reports whether another attempt may have a different result.
func (e *Error) isRetryable() bool { return e.advice() != pb.Problem_RETRY_NO }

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
