package merganser

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"

	pb "merganser.example/merganser/merganserv1"
)

// Entry is the result of reading a key. Writes through it replace what was read, and it then holds what was
// written, so no read is needed between two writes.
//
// Overlapping writes take effect in the order of the calls. If one was uncertain, the next retries it first. The
// methods with IfUnchanged, and all writes in an atomic keyspace, instead refer to what the entry held at the call.
// Do not read an entry while another goroutine writes through it.
type Entry struct {
	Key string
	// Siblings are the versions, with their content types and expiry. A resolved conflict has one.
	Siblings []*pb.Sibling
	// Context is the opaque causal context that covers the versions. It may be empty if the read found nothing.
	Context []byte
	// Revision is the fencing token of the value. It is empty if there is no value or the keyspace is not atomic.
	Revision Revision
	// Resolution tells how the read handled a conflict. Its Report says what a merge discarded.
	Resolution *pb.Resolution
	// Acks lists the replicas that responded.
	Acks *pb.Acks

	keyspace      *Keyspace
	found         bool
	base          []byte
	mergesAtWrite bool
	atomic        bool
	uncertain     *UncertainError // the last write, until it is confirmed
	turns         *limiter
	mutex         *sync.Mutex // lets a conditional write read Context and base before its turn
}

func (k *Keyspace) newEntry(key string, reply *pb.GetReply) (*Entry, error) {
	e := &Entry{
		Key: key, Siblings: reply.GetSiblings(), Context: reply.GetContext(), Resolution: reply.GetResolution(),
		Acks: reply.GetAcks(), keyspace: k, found: reply.GetState() == pb.State_STATE_FOUND,
		Revision: toRevision(reply.GetRevision()), mergesAtWrite: reply.GetMergesAtWrite(),
		turns: newLimiter(1), mutex: new(sync.Mutex), atomic: reply.GetAtomic(),
	}
	if e.found && len(e.Siblings) == 0 {
		return nil, protocolError("the key is reported as found but has no value")
	}
	if reply.GetAcceptsBase() {
		if value, err := e.Value(); err == nil {
			// A copy, because the caller may edit the value in place.
			e.base = append([]byte{}, value...)
		}
	}
	return e, nil
}

func isTombstone(sibling *pb.Sibling) bool {
	_, ok := sibling.GetContent().(*pb.Sibling_Tombstone)
	return ok
}

// Found reports whether the key has a value or siblings.
func (e *Entry) Found() bool { return e.found }

// Value returns the key's single value. It fails with [ErrNotFound] if the key is missing or deleted, and with
// [ErrUnresolved] if it has siblings or unmerged operands. Merge siblings from [Entry.Values], and write the result
// with [Entry.Put].
func (e *Entry) Value() ([]byte, error) {
	if !e.found {
		return nil, notFound(e.Key)
	}
	if err := checkResolved(e.Resolution); err != nil {
		return nil, err
	}
	if len(e.Siblings) != 1 || e.Siblings[0].GetApart() != "" {
		return nil, errorf(ErrUnresolved, "the key %q has %d concurrent versions", e.Key, len(e.Siblings))
	}
	if isTombstone(e.Siblings[0]) {
		return nil, notFound(e.Key)
	}
	return e.Siblings[0].GetValue(), nil
}

// Values returns the values of all siblings, without tombstones and without the operands that a lattice keeps
// apart.
func (e *Entry) Values() [][]byte {
	var values [][]byte
	for _, sibling := range e.Siblings {
		if !isTombstone(sibling) && sibling.GetApart() == "" {
			values = append(values, sibling.GetValue())
		}
	}
	return values
}

// Base returns the value to store with Context for a later [Basis.WithBase], or nil if none is needed.
func (e *Entry) Base() []byte { return e.base }

// Put replaces the entry's versions with value. A concurrent write becomes a sibling, or is merged by the
// keyspace's policy. In an atomic keyspace, it makes every write through the entry fail with [ErrChanged].
func (e *Entry) Put(ctx context.Context, value []byte) (*Written, error) {
	return e.replace(ctx, func(ctx context.Context, basis Basis) (*Written, error) {
		return e.put(ctx, value, basis.WithBase(e.base))
	})
}

// PutIfUnchanged is like [Entry.Put], but fails with [ErrChanged] if the key has changed; see [IfUnchanged].
func (e *Entry) PutIfUnchanged(ctx context.Context, value []byte) (*Written, error) {
	basis := e.condition()
	return e.inTurn(ctx, func(ctx context.Context) (*Written, error) { return e.put(ctx, value, basis) })
}

// Delete deletes the entry's versions. If the entry has no Context, it does nothing. Any other version stays, and
// Siblings in the result is then above 1. If a document has been edited since it was read, Delete fails with ErrChanged.
func (e *Entry) Delete(ctx context.Context) (*Written, error) {
	return e.replace(ctx, func(ctx context.Context, basis Basis) (*Written, error) {
		if len(basis.context) == 0 {
			return &Written{}, nil
		}
		return e.write(ctx, e.keyspace.newDelete(e.Key, basis), nil)
	})
}

// DeleteIfUnchanged is like [Entry.Delete], but fails with [ErrChanged] if the key has changed. If the entry
// has no Context, it fails with [ErrContextRequired].
func (e *Entry) DeleteIfUnchanged(ctx context.Context) (*Written, error) {
	basis := e.condition()
	return e.inTurn(ctx, func(ctx context.Context) (*Written, error) {
		return e.write(ctx, e.keyspace.newDelete(e.Key, basis), nil)
	})
}

func (e *Entry) condition() Basis {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	return IfUnchanged(e.Context).WithBase(e.base)
}

// replace calls send in its turn, with the basis that replaces the entry's versions.
func (e *Entry) replace(ctx context.Context, send func(context.Context, Basis) (*Written, error)) (*Written, error) {
	e.mutex.Lock()
	seen := e.Context
	e.mutex.Unlock()
	return e.inTurn(ctx, func(ctx context.Context) (*Written, error) {
		// A condition must refer to what the caller saw.
		if e.atomic {
			return send(ctx, Replacing(seen))
		}
		if err := e.settle(ctx); err != nil {
			return nil, err
		}
		return send(ctx, Replacing(e.Context))
	})
}

func (e *Entry) inTurn(ctx context.Context, send func(context.Context) (*Written, error)) (_ *Written, err error) {
	ctx, cancel := e.keyspace.client.withExplicitTimeout(ctx)
	defer cancel()
	turn, refusal := e.turns.enter(ctx, e.keyspace.client.timeout, weight{})
	if refusal != nil {
		return nil, refusal
	}
	defer func() { e.turns.leave(turn, err) }()
	return send(ctx)
}

// settle retries an uncertain write, because the next one can replace it only with its context.
func (e *Entry) settle(ctx context.Context) *Error {
	// With a chosen request id, the next write is itself the retry.
	if e.uncertain == nil || e.keyspace.requestID != nil {
		return nil
	}
	const reason = "not sent, because the entry's previous write could not be confirmed"
	switch _, err := e.uncertain.resend(ctx); {
	case err == nil:
		return nil
	case isTransient(err) || ctx.Err() != nil:
		return &Error{Code: ErrUnavailable, Message: reason, cause: ctx.Err()}
	default:
		e.uncertain = nil
		if failure, ok := errors.AsType[*Error](err); ok {
			// The caller would take ErrUncertain for the outcome of the new write.
			if last := cmp.Or(failure.last, failure); last.Code != ErrUncertain {
				return last
			}
		}
		return errorf(ErrChanged, "%s; read the key again", reason)
	}
}

func (e *Entry) put(ctx context.Context, value []byte, basis Basis) (*Written, error) {
	basis.baseOnDemand = e.mergesAtWrite
	version := &pb.Sibling{Content: &pb.Sibling_Value{Value: bytes.Clone(value)}, ContentType: e.keyspace.contentType}
	return e.write(ctx, e.keyspace.newPut(e.Key, value, basis), []*pb.Sibling{version})
}

// write sends w, after which the entry has the given versions.
func (e *Entry) write(ctx context.Context, w *write, versions []*pb.Sibling) (*Written, error) {
	before := e.Context
	w.entry = e
	w.onSuccess = func(written *Written) {
		// A retry must not take the entry back behind a later write.
		if bytes.Equal(e.Context, before) {
			e.mutex.Lock()
			defer e.mutex.Unlock()
			e.Siblings, e.found = versions, len(versions) > 0
			e.Context, e.Acks = written.GetContext(), written.GetAcks()
			e.Revision, e.Resolution, e.base, e.uncertain = "", nil, nil, nil
			if e.found {
				e.Revision = RevisionOf(written)
			}
			if e.found && written.GetAcceptsBase() {
				e.base = append([]byte{}, versions[0].GetValue()...)
			}
		}
	}
	written, err := w.run(ctx)
	if uncertain, ok := errors.AsType[*UncertainError](err); ok {
		e.uncertain = uncertain
	}
	return written, err
}
