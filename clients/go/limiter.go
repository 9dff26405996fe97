package merganser

import (
	"context"
	"sync/atomic"
	"time"
)

const maxWaiting = 100_000

// limiter is a semaphore whose waiters take their turns in order, and give up only if the queue has stalled.
// docs/decisions/pipelining.md gives the reasons.
type limiter struct {
	slots      chan struct{}
	waiting    atomic.Int32
	answeredAt atomic.Pointer[time.Time]
}

func newLimiter(slots int) *limiter { return &limiter{slots: make(chan struct{}, slots)} }

// enter waits for a slot until ctx ends. If ctx has no deadline, it also fails once no earlier request has had a
// final answer for timeout.
func (l *limiter) enter(ctx context.Context, timeout time.Duration) *Error {
	select {
	case l.slots <- struct{}{}:
		return nil
	default:
	}
	defer l.waiting.Add(-1)
	if l.waiting.Add(1) > maxWaiting {
		return errorf(ErrUnavailable, "not sent, because %d requests are waiting", maxWaiting)
	}
	waitCtx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	if _, ok := ctx.Deadline(); !ok {
		// This runs apart, because a waiter that left the select below would lose its place in the queue.
		timer := time.AfterFunc(timeout, func() {
			l.awaitStall(waitCtx, timeout)
			giveUp()
		})
		defer timer.Stop()
	}
	select {
	case l.slots <- struct{}{}:
		return nil
	case <-waitCtx.Done():
		err := errorf(ErrUnavailable, "not sent, because earlier requests were still in flight")
		if err.cause = ctx.Err(); err.cause == nil {
			err.cause = context.DeadlineExceeded
		}
		return err
	}
}

func (l *limiter) awaitStall(ctx context.Context, timeout time.Duration) {
	for {
		at := l.answeredAt.Load()
		if at == nil || time.Since(*at) >= timeout || !sleep(ctx, timeout-time.Since(*at)) {
			return
		}
	}
}

// leave frees the slot of a request that has ended with err.
func (l *limiter) leave(err error) {
	if l.waiting.Load() > 0 && !isTransient(err) {
		l.answeredAt.Store(new(time.Now()))
	}
	<-l.slots
}
