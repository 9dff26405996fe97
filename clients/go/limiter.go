package merganser

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	maxWaiting = 100_000
	slotBytes  = 32 << 10
	// One such part of the time until a deadline is kept for the answer. A later write would end as uncertain.
	timeoutParts = 10
)

// limiter is a semaphore whose waiters take their turns in order.
// docs/decisions/storage.md gives the reasons.
type limiter struct {
	mutex      sync.Mutex
	free       int
	waiting    list.List // of *turn
	answeredAt time.Time
	replies    replySizes
}

// weight is what a request counts for.
type weight struct {
	bytes     int
	replyFrom string // for a read, its keyspace
}

// turn is one request's claim on a limiter.
type turn struct {
	size  weight
	slots int
	place *list.Element // nil once it has its slots
	ready chan struct{}
}

func newLimiter(slots int) *limiter { return &limiter{free: slots} }

// enter waits for the turn of a request until ctx ends. If ctx has no deadline, it also fails once no
// earlier request has had a final answer for timeout.
func (l *limiter) enter(ctx context.Context, timeout time.Duration, size weight) (*turn, *Error) {
	t, err := l.claim(size)
	if err != nil || t.ready == nil {
		return t, err
	}
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline {
		timeout = time.Until(deadline)
		timeout -= timeout / timeoutParts
	}
	for left := timeout; left > 0 && ctx.Err() == nil; {
		select {
		case <-t.ready:
			return t, nil
		case <-ctx.Done():
		case <-time.After(left):
		}
		if hasDeadline {
			break
		}
		l.mutex.Lock()
		left = timeout - time.Since(l.answeredAt)
		l.mutex.Unlock()
	}
	err = errorf(ErrUnavailable, "not sent, because earlier requests were still in flight")
	if err.cause = ctx.Err(); err.cause == nil {
		err.cause = context.DeadlineExceeded
	}
	l.leave(t, err)
	return nil, err
}

// grant weighs a request in its turn, when more is known about the size of its reply.
func (l *limiter) grant(t *turn) {
	if t.size.replyFrom != "" {
		t.size.bytes = l.replies.estimate(t.size.replyFrom)
	}
	t.slots = 1 + t.size.bytes/slotBytes
	l.free -= t.slots
}

func (l *limiter) claim(size weight) (*turn, *Error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	t := &turn{size: size}
	switch {
	case l.free > 0:
		l.grant(t)
	case l.waiting.Len() >= maxWaiting:
		return nil, errorf(ErrUnavailable, "not sent, because %d requests are waiting", maxWaiting)
	default:
		t.place, t.ready = l.waiting.PushBack(t), make(chan struct{})
	}
	return t, nil
}

// leave ends the turn of a request whose result was err.
func (l *limiter) leave(t *turn, err error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if t.place != nil {
		l.waiting.Remove(t.place)
		return
	}
	if !isTransient(err) {
		l.answeredAt = time.Now()
	}
	l.free += t.slots
	for l.waiting.Len() > 0 && l.free > 0 {
		next := l.waiting.Remove(l.waiting.Front()).(*turn)
		l.grant(next)
		next.place = nil
		close(next.ready)
	}
}
