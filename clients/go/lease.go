package merganser

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// docs/concepts/atomic.md explains these times.
const (
	minLeaseTTL = 3 * time.Second
	maxLeaseTTL = 24 * time.Hour
	// The node that ends a lease can be this far ahead of the one that granted it.
	leaseClockSkew    = time.Second
	renewalsPerTerm   = 4
	attemptsPerTerm   = 8
	leasePollInterval = 500 * time.Millisecond
)

// Lease is a key of an atomic keyspace that one holder has at a time. A goroutine renews it until it ends.
type Lease struct {
	keyspace *Keyspace
	key      string
	holder   []byte
	term     time.Duration // for how long after it was first sent a put can be relied on

	isKnownAtomic bool
	uncertain     *UncertainError // a put that may have acquired the lease

	token    Revision
	renewed  atomic.Pointer[time.Time]
	ctx      context.Context
	end      context.CancelCauseFunc
	finished chan struct{}
}

// AcquireLease waits until key is free, stores holder in it, and keeps renewing it. The keyspace must be atomic. If
// this process dies, the lease ends within ttl, which is from 3 seconds to a day. ctx limits only the wait.
func (k *Keyspace) AcquireLease(ctx context.Context, key, holder string, ttl time.Duration) (*Lease, error) {
	return k.acquireLease(ctx, key, holder, ttl, true)
}

// TryAcquireLease is like [Keyspace.AcquireLease], but fails with [ErrChanged] if another holder has the lease.
func (k *Keyspace) TryAcquireLease(ctx context.Context, key, holder string, ttl time.Duration) (*Lease, error) {
	return k.acquireLease(ctx, key, holder, ttl, false)
}

func (k *Keyspace) acquireLease(ctx context.Context, key, holder string, ttl time.Duration, waits bool) (*Lease, error) {
	if ttl < minLeaseTTL || ttl > maxLeaseTTL {
		return nil, errorf(ErrInvalidArgument, "a lease must last from 3 seconds to a day, not %v", ttl)
	}
	l := &Lease{keyspace: k.client.Keyspace(k.name).WithTTL(ttl), key: key, holder: []byte(holder), term: ttl - leaseClockSkew}
	l.keyspace.urgentAttempt = l.term / attemptsPerTerm
	for {
		err := l.take(ctx)
		if errors.Is(err, ErrUncertain) {
			// Even a caller that does not wait must not leave its own grant behind.
			err = l.take(ctx)
		}
		if err == nil {
			return l, nil
		}
		mayPass := errors.Is(err, ErrChanged) || errors.Is(err, ErrUncertain) || isTransient(err)
		if !waits || !mayPass || k.client.closed.Load() {
			return nil, err
		}
		if !sleep(ctx, (leasePollInterval+rand.N(leasePollInterval))/2) {
			return nil, wrap(ErrUnavailable, ctx.Err())
		}
	}
}

// Token returns the fencing token. It never changes, and every later holder has a greater one.
func (l *Lease) Token() Revision { return l.token }

// Held reports whether the lease is still held. It checks the clock, so it is right just after a pause too.
func (l *Lease) Held() bool {
	renewed := *l.renewed.Load()
	// The monotonic clock stops in a system suspend. Round(0) selects the wall clock.
	return l.ctx.Err() == nil && max(time.Since(renewed), time.Since(renewed.Round(0))) < l.term
}

// Context returns a context that ends when the lease is lost or released. Pass it to the work that needs the lease.
func (l *Lease) Context() context.Context { return l.ctx }

// Release frees the lease for others. It never fails: if no node answers, the lease expires.
func (l *Lease) Release() {
	l.end(nil)
	select {
	case <-l.finished:
	case <-time.After(l.keyspace.client.timeout):
	}
}

func (l *Lease) take(ctx context.Context) error {
	if !l.isKnownAtomic {
		described, err := l.keyspace.client.describeKeyspace(ctx, l.keyspace.name)
		if err != nil {
			return err
		}
		if described.GetSettings().GetPolicy() != "atomic" {
			return errorf(ErrInvalidArgument, "a lease needs an atomic keyspace")
		}
		l.isKnownAtomic = true
	}
	err := l.claim(ctx)
	if !isTransient(err) {
		l.uncertain = nil
	} else if uncertain, ok := errors.AsType[*UncertainError](err); ok {
		l.uncertain = uncertain
	}
	return err
}

func (l *Lease) claim(ctx context.Context) error {
	basis := IfAbsent()
	if l.uncertain != nil {
		// The grant may be old, so it is renewed before it is relied on.
		own, err := l.uncertain.Retry(ctx)
		if err != nil {
			return err
		}
		basis = IfUnchanged(own.GetContext())
	} else if entry, err := l.keyspace.Get(ctx, l.key); err != nil {
		return err
	} else if entry.Found() {
		return errorf(ErrChanged, "the lease is taken")
	}
	sent := time.Now()
	// The other half of the term is left for the first renewal.
	granted, err := l.put(ctx, basis, sent.Add(min(l.term/2, l.keyspace.client.timeout)))
	if err != nil {
		return err
	}
	l.token, l.finished = RevisionOf(granted), make(chan struct{})
	l.renewed.Store(&sent)
	l.ctx, l.end = context.WithCancelCause(context.WithoutCancel(ctx))
	go l.keep(IfUnchanged(granted.GetContext()))
	return nil
}

func (l *Lease) keep(basis Basis) {
	defer close(l.finished)
	// A release lets a renewal finish, because the delete needs its causal context.
	ctx := context.WithoutCancel(l.ctx)
	for sleep(l.ctx, l.term/renewalsPerTerm-time.Since(*l.renewed.Load())) {
		sent := time.Now()
		written, err := l.put(ctx, basis, l.renewed.Load().Add(l.term))
		if err != nil {
			l.end(err)
			return
		}
		basis = IfUnchanged(written.GetContext())
		if !l.Held() {
			break
		}
		l.renewed.Store(&sent)
	}
	l.end(nil)
	_, _ = l.keyspace.Delete(ctx, l.key, basis)
}

func (l *Lease) put(ctx context.Context, basis Basis, deadline time.Time) (*Written, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	return l.keyspace.Put(ctx, l.key, l.holder, basis)
}
