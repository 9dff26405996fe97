package merganser

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// mode says when a request may be repeated.
type mode int

const (
	reading  mode = iota // always
	writing              // always, because it has a request id
	changing             // only if it certainly had no effect: an administrative change
)

// request is the state of one request across its attempts.
type request struct {
	client         *Client
	mode           mode
	deadline       time.Time
	attemptTimeout time.Duration
	nodes          []*link
	node           int // the index of the node of the current attempt
	attempts       int
	effect         writeEffect
	isUrgent       bool // only the deadline limits the number of attempts
	isLongPoll     bool
	isSlow         bool // the next attempt may take all the remaining time
}

// attempt is one try at one node.
type attempt struct {
	ctx  context.Context
	node *link
	// replyBy is slightly before the deadline of ctx, so that the node's typed error arrives in time.
	replyBy time.Time
	// metadata holds the headers that the caller has put into its context.
	metadata metadata.MD
	// isUncertain tells whether an earlier attempt of this write may have been applied.
	isUncertain bool
	// monitor is nil if the node is not probed.
	monitor *monitor
}

func (c *Client) newRequest(ctx context.Context, mode mode, key string) *request {
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(c.timeout)
	}
	return &request{client: c, mode: mode, deadline: deadline, attemptTimeout: c.attemptTimeout, nodes: c.nodesFor(key)}
}

// run sends a request for one key in its turn. effect is what earlier calls may have done with the same write.
func (k *Keyspace) run(ctx context.Context, mode mode, key string, size weight, effect writeEffect, send func(attempt) *Error) (err *Error) {
	ctx, cancel := k.client.withExplicitTimeout(ctx)
	defer cancel()
	if k.urgentAttempt == 0 {
		turn, refusal := k.client.limiter.enter(ctx, k.client.timeout, size)
		if refusal != nil {
			return effect.outcome(refusal)
		}
		defer func() { k.client.limiter.leave(turn, err.orNil()) }()
	}
	r := k.newRequest(ctx, mode, key)
	r.effect = effect
	if k.urgentAttempt > 0 {
		r.isUrgent, r.attemptTimeout = true, min(r.attemptTimeout, k.urgentAttempt)
	}
	return r.run(ctx, send)
}

// run makes attempts until one succeeds or the retry policy gives up.
func (r *request) run(ctx context.Context, send func(attempt) *Error) *Error {
	return r.retry(ctx, r.try(ctx, send), send)
}

// try makes one attempt at the current node.
func (r *request) try(ctx context.Context, send func(attempt) *Error) *Error {
	r.attempts++
	now, node := time.Now(), r.nodes[r.node]
	limit := r.deadline.Sub(now)
	if !r.isSlow {
		limit = min(limit, r.attemptTimeout)
	}
	attemptCtx, cancel := context.WithDeadline(ctx, now.Add(limit))
	defer cancel()
	attemptCtx = metadata.AppendToOutgoingContext(attemptCtx, r.client.headers...)
	headers, _ := metadata.FromOutgoingContext(ctx)
	a := attempt{attemptCtx, node, now.Add(limit - min(limit/10, 250*time.Millisecond)), headers, r.effect.unknown != nil, nil}
	isMonitored := len(r.client.links) > 1 && r.mode != changing
	if isMonitored {
		a.monitor = node.health.monitor(attemptCtx, cancel, r.isLongPoll, r.mayLeave(now))
	}
	err := r.client.confirm(a)
	if err == nil {
		err = send(a)
	}
	if a.monitor.stop() && err != nil && err.Code == ErrUnavailable {
		err.Message = "the node or its disk has stopped responding"
	}
	if err == nil && isMonitored && !r.isLongPoll {
		node.health.recordReply(now)
	}
	if err != nil {
		err.Node = node.address
	}
	// The node is not to blame if the caller cancelled or left no time.
	if err == nil || limit > 0 && !errors.Is(ctx.Err(), context.Canceled) {
		node.record(err)
	}
	return err
}

// mayLeave reports whether the current attempt should end early if its node hangs.
func (r *request) mayLeave(now time.Time) bool {
	c := r.client
	// The first node that answers decides the datacenter, so Connect waits for a slow one.
	if !c.located || c.isAttemptTimeoutExplicit || r.isSlow || r.attempts >= c.maxAttempts {
		return false
	}
	// A write that turns out to be slow is repeated, so it must have time for two attempts.
	if r.mode == writing && r.deadline.Sub(now) < 2*c.attemptTimeout {
		return false
	}
	return slices.ContainsFunc(c.links, func(other *link) bool {
		return other != r.nodes[r.node] && other.location.Load() != locationRemote && !other.health.isHung()
	})
}

// retry continues a request whose latest attempt ended with err.
func (r *request) retry(ctx context.Context, err *Error, send func(attempt) *Error) *Error {
	var tooFew *Error
	for ; err != nil; err = r.try(ctx, send) {
		if r.mode != reading {
			r.effect.record(err)
		}
		if err.Code == ErrNotEnoughReplicas || err.Code == ErrNoMajority {
			tooFew = err
		}
		state := retryState{r.attempts, r.client.maxAttempts, r.node, len(r.nodes), time.Until(r.deadline)}
		if r.isUrgent {
			state.maxAttempts = math.MaxInt
		}
		node, after, again := state.next(err, rand.Float64())
		if r.client.closed.Load() || r.mode == changing && err.unknownEffect {
			again = false
		}
		if !again || !sleep(ctx, after) {
			// Too few replicas say more than a later timeout at one of the missing ones.
			if tooFew != nil && err.Code == ErrUnavailable {
				err = tooFew
			}
			err.cause = ctx.Err()
			if err.cause == nil && state.remaining <= 0 {
				err.cause = context.DeadlineExceeded
			}
			return r.effect.outcome(err)
		}
		r.node, r.isSlow = node, err.isPluginTimeout()
	}
	return nil
}

// withExplicitTimeout starts the client's timeout if the program has set it, so that it includes the wait in a queue.
func (c *Client) withExplicitTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if !c.isTimeoutExplicit {
		return ctx, func() {}
	}
	return withDefaultTimeout(ctx, c.timeout)
}

// withDefaultTimeout gives ctx a deadline, unless it has one.
func withDefaultTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, timeout)
}

// sleep waits, and reports whether ctx is still live.
func sleep(ctx context.Context, duration time.Duration) bool {
	if duration > 0 {
		select {
		case <-time.After(duration):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// timeoutMs returns how long the node may take. It is never 0, which would select the node's default.
func (a attempt) timeoutMs() uint32 {
	return uint32(min(max(time.Until(a.replyBy).Milliseconds(), 1), math.MaxUint32))
}

// unary makes a gRPC call and converts its failure.
func unary[Q, R any](a attempt, method func(context.Context, Q, ...grpc.CallOption) (*R, error), message Q) (*R, *Error) {
	// gRPC reports the peer only if it opened a stream, so a call without one was never sent.
	var reached peer.Peer
	reply, err := method(a.ctx, message, grpc.Peer(&reached))
	if err != nil {
		return nil, fromStatus(err, reached.Addr != nil)
	}
	return reply, nil
}
