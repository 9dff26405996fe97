package merganser

import (
	"context"

	pb "merganser.example/merganser/merganserv1"
)

// UncertainError is the failure of a write that may or may not take effect, because an attempt got no reply or
// too few acknowledgements. Repeating the call would be a second write; use [UncertainError.Retry] instead.
//
// An uncertain administrative change is a plain [*Error] with the code [ErrUncertain].
type UncertainError struct {
	// RequestID identifies the write, for example to "merganser outcome".
	RequestID []byte
	// Dot is the id of the write's version, or nil if no node reported one.
	Dot *pb.Dot

	err   *Error
	write *write
}

func (u *UncertainError) Error() string { return u.err.Error() }

// Unwrap returns an [*Error] with the code [ErrUncertain].
func (u *UncertainError) Unwrap() error { return u.err }

// Forgotten reports whether the key no longer shows if the write took effect. No retry can find out, so read the key.
func (u *UncertainError) Forgotten() bool { return u.err.isForgotten() }

// Retry sends the write again with the same check and request id, so that a node that knows of it does not apply it
// twice. If it fails, the write is still uncertain, except that a conditional one may get [ErrChanged]: then
// no attempt took effect. If the write was made through an [Entry], success updates that entry.
func (u *UncertainError) Retry(ctx context.Context) (_ *Written, err error) {
	ctx, cancel := u.write.keyspace.client.withExplicitTimeout(ctx)
	defer cancel()
	if entry := u.write.entry; entry != nil {
		turn, refusal := entry.turns.enter(ctx, u.write.keyspace.client.timeout, weight{})
		if refusal != nil {
			effect := u.effect()
			return u.write.finish(effect.outcome(refusal))
		}
		defer func() { entry.turns.leave(turn, err) }()
	}
	return u.resend(ctx)
}

func (u *UncertainError) resend(ctx context.Context) (*Written, error) {
	w := u.write.clone()
	return w.finish(w.keyspace.run(ctx, writing, w.key, weight{bytes: w.size}, u.effect(), w.send))
}

func (u *UncertainError) effect() writeEffect {
	return writeEffect{unknown: &Error{Message: "an earlier attempt has an unknown effect", Problem: u.err.Problem}}
}

// Applied looks the write up at a read quorum, and reports whether it is a current version or has been
// replaced. false is not final: the write may still arrive from another replica.
//
// A write to a lattice or replicated type can be looked up only if Dot is set. Retry it instead.
func (u *UncertainError) Applied(ctx context.Context) (bool, error) {
	k, key := u.write.keyspace, u.write.key
	message := &pb.OutcomeRequest{Keyspace: k.name, Key: []byte(key), Read: k.quorum(k.read)}
	message.Write = &pb.OutcomeRequest_RequestId{RequestId: u.RequestID}
	if u.Dot != nil {
		message.Write = &pb.OutcomeRequest_Dot{Dot: u.Dot}
	}
	var reply *pb.OutcomeReply
	err := k.run(ctx, reading, key, weight{}, writeEffect{}, func(a attempt) (err *Error) {
		message.TimeoutMs = a.timeoutMs()
		reply, err = unary(a, a.node.kv.GetOutcome, message)
		return err
	})
	return reply.GetEffect() != pb.OutcomeReply_EFFECT_UNKNOWN, err.orNil()
}
