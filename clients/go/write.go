package merganser

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	pb "merganser.example/merganser/merganserv1"
)

// maxPutBytes is a node's limit on a request, less room for the fields that each attempt sets.
const maxPutBytes = 2<<20 - 1<<10

// Written describes a successful write. Its Context is the basis for the next write of the key, and Siblings
// above 1 means that the key has concurrent versions. In an atomic keyspace, [RevisionOf] returns its fencing token.
//
// Merge is set if the write was merged with others, and says what that discarded. Context then stands for the value
// that was sent, so further puts need no read. A conditional write or a delete does.
type Written = pb.WriteReply

// Basis says which versions a put or delete replaces. [Entry] supplies it by itself. The zero Basis is for
// lattice keyspaces, where a put is merged into the state, and for [Basis.WithBase].
type Basis struct {
	context, unchangedSince []byte
	replacesNone            bool // an empty context, which makes a put blind but must not make a delete so
	blind, absent           bool
	base                    []byte
	baseOnDemand            bool // whether nodes ask for a base that they lack
	refuseOverlap           bool
	mayRerun                bool   // whether it is for an update that can edit again after an uncertain attempt
	rerunOf                 *write // that attempt, if there was one
}

// Replacing replaces the versions that a causal context covers. Concurrent versions stay as siblings. An empty
// context, from a read that found nothing, replaces none. In an atomic keyspace, it is the same as [IfUnchanged].
func Replacing(context []byte) Basis { return Basis{context: context, replacesNone: len(context) == 0} }

// Blind writes without a context, so a put becomes a sibling of any existing versions. In lww and atomic
// keyspaces it overwrites them, and only there can a delete be blind.
func Blind() Basis { return Basis{blind: true} }

// IfUnchanged is like [Replacing], but fails with [ErrChanged] if the key has a version that the context does
// not cover. Of two such writes that race, at most one succeeds. The check needs a majority of the key's primaries,
// and otherwise fails with [ErrNotEnoughReplicas].
func IfUnchanged(context []byte) Basis {
	return Basis{unchangedSince: context, absent: len(context) == 0}
}

// IfAbsent makes a put fail with [ErrChanged] if the key has a value. Like [IfUnchanged], it needs a majority.
func IfAbsent() Basis { return Basis{absent: true} }

// WithBase adds the value that was read together with the context, so that a three-way plugin has the common
// ancestor even if the read is long ago. Use it with a context and an [Entry.Base] that you have stored.
// With the context of a put whose result has AcceptsBase, the base is the value of that put.
//
// In a keyspace that merges at write, a put with a base is merged even if its context is empty or no longer valid, as
// after a restore. If you have only the base, use Basis{}.WithBase(base).
func (b Basis) WithBase(value []byte) Basis {
	b.base = value
	return b
}

// Put stores a value.
func (k *Keyspace) Put(ctx context.Context, key string, value []byte, basis Basis) (*Written, error) {
	return k.newPut(key, value, basis).run(ctx)
}

// Delete deletes the versions that basis covers.
func (k *Keyspace) Delete(ctx context.Context, key string, basis Basis) (*Written, error) {
	return k.newDelete(key, basis).run(ctx)
}

// Apply applies an operation to a replicated type, in the format that its plugin defines. The operation counts
// once, however often it is retried.
func (k *Keyspace) Apply(ctx context.Context, key string, operation []byte) (*Written, error) {
	return k.newApply(key, operation).run(ctx)
}

// write is one put, patch, delete or operation, alone or in a batch.
type write struct {
	keyspace  *Keyspace
	key       string
	id        []byte
	message   proto.Message // a PutRequest, PatchRequest, DeleteRequest or ApplyRequest
	replaced  [][]byte      // the contexts that the reply's context covers
	invalid   *Error        // why the write cannot be sent
	size      int           // of the value, patch or operation
	firstSent time.Time
	reply     *Written
	entry     *Entry         // the entry through which it was made, if any
	onSuccess func(*Written) // optional; also runs after UncertainError.Retry
}

func (k *Keyspace) newWrite(key string, value []byte, basis Basis) *write {
	w := &write{keyspace: k, key: key, size: len(value), id: k.nextRequestID(), invalid: checkKey(key)}
	w.replaced = [][]byte{basis.context, basis.unchangedSince}
	if len(w.id) != requestIDBytes {
		w.invalid = errorf(ErrInvalidArgument, "the request id must have %d bytes, not %d", requestIDBytes, len(w.id))
	}
	if w.invalid == nil {
		w.invalid = checkSize("value", len(value), MaxValueBytes)
	}
	return w
}

func (k *Keyspace) newPut(key string, value []byte, basis Basis) *write {
	if basis.replacesNone && basis.base != nil {
		// The base stands in for the context, so the put is not blind, and no node would ask for the base.
		basis.replacesNone, basis.baseOnDemand = false, false
	}
	w := k.newWrite(key, value, basis)
	put := &pb.PutRequest{
		Keyspace: k.name, Key: []byte(key), Value: value, RequestId: w.id, Write: k.quorum(k.write),
		Context: basis.context, Blind: basis.blind || basis.replacesNone, IfUnchangedSince: basis.unchangedSince, IfAbsent: basis.absent,
		Base: basis.base, ContentType: k.contentType, TtlMs: k.ttlMs, ExpiresAtMs: k.expiresAtMs,
		MayBeRetry: k.requestID != nil,
	}
	// The base is only an aid, and must not make a valid put too large.
	if put.Base != nil && proto.Size(put) > maxPutBytes {
		put.Base = nil
	}
	put.CanSendBase, put.RefuseOverlap = basis.baseOnDemand && put.Base != nil, basis.refuseOverlap
	if earlier := basis.rerunOf; earlier != nil {
		// The reply to a duplicate covers only the earlier attempt, so a session must keep what it has read.
		w.id, w.firstSent, w.replaced = earlier.id, earlier.firstSent, nil
		put.RequestId, put.UpdateRun = earlier.id, pb.PutRequest_UPDATE_RUN_RERUN
	} else if basis.mayRerun {
		put.UpdateRun = pb.PutRequest_UPDATE_RUN_FIRST
	}
	w.message = put
	return w
}

func (k *Keyspace) newDelete(key string, basis Basis) *write {
	w := k.newWrite(key, nil, basis)
	w.message = &pb.DeleteRequest{
		Keyspace: k.name, Key: []byte(key), RequestId: w.id, Write: k.quorum(k.write),
		Context: basis.context, Blind: basis.blind, IfUnchangedSince: basis.unchangedSince, MayBeRetry: k.requestID != nil,
	}
	return w
}

func (k *Keyspace) newApply(key string, operation []byte) *write {
	w := k.newWrite(key, operation, Basis{})
	w.message = &pb.ApplyRequest{
		Keyspace: k.name, Key: []byte(key), Op: operation, RequestId: w.id, Write: k.quorum(k.write),
		TtlMs: k.ttlMs, ExtendTtl: k.extendTTL, Query: k.queryField(), MayBeRetry: k.requestID != nil,
		RequireReadQuorum: k.requireReadQuorum, Observed: k.observedAnd(k.client.observed.dots(keyName{k.name, key})),
	}
	return w
}

func (w *write) run(ctx context.Context) (*Written, error) {
	if w.invalid != nil {
		return nil, w.invalid
	}
	return w.finish(w.keyspace.run(ctx, writing, w.key, weight{bytes: w.size}, writeEffect{}, w.send))
}

func (w *write) send(a attempt) *Error {
	// The node usually has the base, so it is withheld until the node asks for it.
	if field := w.baseOnDemand(); field != nil && *field != nil {
		base := *field
		*field = nil
		err := w.sendInTime(a)
		*field = base
		if err == nil || err.Code != ErrBaseNeeded {
			return err
		}
	}
	return w.sendInTime(a)
}

// baseOnDemand returns the message's base field, if a node would ask for it.
func (w *write) baseOnDemand() *[]byte {
	if put, ok := w.message.(*pb.PutRequest); ok && put.CanSendBase {
		return &put.Base
	}
	if patch, ok := w.message.(*pb.PatchRequest); ok {
		return &patch.Base
	}
	return nil
}

func (w *write) sendInTime(a attempt) *Error {
	err := w.sendOnce(a, true)
	if err != nil && err.Code == ErrLate {
		// The node has restarted since it reported its clock, or needs longer to store the write.
		a.node.clock.Store(nil)
		return w.sendOnce(a, false)
	}
	return err
}

func (w *write) sendOnce(a attempt, mayFailOver bool) *Error {
	_, isOperation := w.message.(*pb.ApplyRequest)
	until, err := a.until(mayFailOver, isOperation)
	if err != nil {
		return err
	}
	w.stamp(a, until)
	switch message := w.message.(type) {
	case *pb.PutRequest:
		w.reply, err = pipelined(a, a.node.kv.Put, message, (*pb.PipelineReply).GetWrite)
	case *pb.PatchRequest:
		w.reply, err = unary(a, a.node.kv.Patch, message)
	case *pb.DeleteRequest:
		w.reply, err = pipelined(a, a.node.kv.Delete, message, (*pb.PipelineReply).GetWrite)
	case *pb.ApplyRequest:
		w.reply, err = pipelined(a, a.node.kv.Apply, message, (*pb.PipelineReply).GetWrite)
	}
	if err != nil && err.Code == ErrUncertain {
		err.cancelsDuplicates = a.node.cancelsDuplicates(w)
	}
	return err
}

// stamp sets the fields that differ between attempts. After an attempt that may have been applied, a retry tells
// when the first was sent, so that it cannot take effect twice. A refused attempt does not count, because a busy
// key may have to answer a marked retry with ErrUncertain.
func (w *write) stamp(a attempt, until *pb.Moment) {
	var agoMs uint64
	put, _ := w.message.(*pb.PutRequest)
	if w.firstSent.IsZero() {
		w.firstSent = time.Now()
	} else if a.isUncertain || put.GetUpdateRun() == pb.PutRequest_UPDATE_RUN_RERUN {
		agoMs = uint64(max(time.Since(w.firstSent).Milliseconds(), 1))
	}
	switch message := w.message.(type) {
	case *pb.PutRequest:
		message.TimeoutMs, message.Until, message.RetryOfMsAgo = a.timeoutMs(), until, agoMs
	case *pb.PatchRequest:
		message.TimeoutMs, message.Until, message.RetryOfMsAgo = a.timeoutMs(), until, agoMs
	case *pb.DeleteRequest:
		message.TimeoutMs, message.Until, message.RetryOfMsAgo = a.timeoutMs(), until, agoMs
	case *pb.ApplyRequest:
		message.TimeoutMs, message.Until, message.RetryOfMsAgo = a.timeoutMs(), until, agoMs
	}
}

// finish returns the result of a write whose attempts ended with err.
func (w *write) finish(err *Error) (*Written, error) {
	switch {
	case err == nil:
		w.keyspace.session.recordWrite(keyName{w.keyspace.name, w.key}, w.replaced, w.reply)
		if _, ok := w.message.(*pb.ApplyRequest); ok {
			w.keyspace.client.observed.record(keyName{w.keyspace.name, w.key}, w.reply.GetDot())
		}
		if w.onSuccess != nil {
			w.onSuccess(w.reply)
		}
		return w.reply, nil
	case err.Code == ErrUncertain:
		return nil, &UncertainError{RequestID: w.id, Dot: err.Problem.GetUncertain().GetDot(), err: err, write: w.clone()}
	default:
		return nil, err
	}
}

// clone returns a copy whose message shares no memory with the original or with the caller's value.
func (w *write) clone() *write {
	clone := *w
	clone.message = proto.Clone(w.message)
	return &clone
}
