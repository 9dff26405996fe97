package merganser

// A node that is cut off from all primaries of a key answers a sloppy read from fallback replicas, which normally
// hold nothing. The client may still reach a primary, or a node that does.

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

var onePrimary = &pb.Quorum{Kind: &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_LOCAL_ONE}, Strictness: pb.Quorum_STRICTNESS_STRICT}

// readReply is the reply to a get or a query.
type readReply interface {
	GetState() pb.State
	GetAcks() *pb.Acks
}

// isDoubtful reports whether a reply says that its key is missing, although no primary was read.
func isDoubtful(reply readReply) bool {
	acks := reply.GetAcks()
	isPrimary := func(name string) bool { return !slices.Contains(acks.GetStandIns(), name) }
	return reply.GetState() == pb.State_STATE_NOT_FOUND && acks.GetSloppy() && !slices.ContainsFunc(acks.GetReplicas(), isPrimary)
}

// checkMissing repeats a doubtful read at each node until one reaches a primary, and returns the better reply. It
// keeps the doubtful one only if all nodes fail within half of the time, and otherwise times out.
func checkMissing[R readReply](ctx context.Context, k *Keyspace, key string, reply R, send func(attempt) (R, *Error)) (R, *Error) {
	if !isDoubtful(reply) {
		return reply, nil
	}
	r := k.newRequest(ctx, reading, key)
	// A later failure may be due to the deadline, because a node gives up shortly before it.
	halfway := r.deadline.Add(-time.Until(r.deadline) / 2)
	for ; r.node < min(len(r.nodes), k.client.maxAttempts-1); r.node++ {
		if time.Until(r.deadline) <= 0 || r.nodes[r.node].health.isHung() {
			continue
		}
		var checked R
		err := r.try(ctx, func(a attempt) (err *Error) {
			checked, err = send(a)
			return err
		})
		if err == nil && checked.GetAcks() != nil {
			// One primary is less than the quorum that the caller asked for.
			checked.GetAcks().Sloppy = true
			return checked, nil
		}
		if err != nil && (errors.Is(ctx.Err(), context.Canceled) || k.client.closed.Load()) {
			err.cause = ctx.Err()
			return reply, err
		}
	}
	if time.Now().Before(halfway) {
		return reply, nil
	}
	err := errorf(ErrUnavailable, "timed out before a primary confirmed that the key is missing")
	err.cause = cmp.Or(ctx.Err(), context.DeadlineExceeded)
	return reply, err
}
