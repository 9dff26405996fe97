package merganser

import (
	"context"
	"errors"
	"io"

	pb "merganser.example/merganser/merganserv1"
)

// maxStreamedBytes limits the values of a streamed reply together.
const maxStreamedBytes = 256 << 20

// Get reads a key, and resolves conflicts according to the keyspace's policy. A missing key is no error: its
// entry has no value, and can be written.
func (k *Keyspace) Get(ctx context.Context, key string) (*Entry, error) {
	return k.get(ctx, key, pb.Want_WANT_RESOLVED)
}

// GetSiblings reads all versions of a key, including tombstones, without calling the keyspace's plugin.
func (k *Keyspace) GetSiblings(ctx context.Context, key string) (*Entry, error) {
	return k.get(ctx, key, pb.Want_WANT_SIBLINGS)
}

func (k *Keyspace) get(ctx context.Context, key string, want pb.Want) (*Entry, error) {
	if err := checkKey(key); err != nil {
		return nil, err
	}
	g := k.newGet(key, want)
	ctx, cancel := k.client.withExplicitTimeout(ctx)
	defer cancel()
	err := k.run(ctx, reading, key, weight{replyFrom: k.name}, writeEffect{}, g.send)
	if err == nil {
		size := 0
		for _, sibling := range g.reply.GetSiblings() {
			size += len(sibling.GetValue())
		}
		k.client.limiter.replies.record(k.name, size)
	}
	return g.finish(err)
}

// get is one get, alone or in a batch.
type get struct {
	keyspace *Keyspace
	key      string
	message  *pb.GetRequest
	reply    *pb.GetReply
	// unmerged is a reply whose merge ran out of time. Its siblings are the result if no retry does better.
	unmerged *pb.GetReply
}

func (k *Keyspace) newGet(key string, want pb.Want) *get {
	message := &pb.GetRequest{Keyspace: k.name, Key: []byte(key), Read: k.quorum(k.read), Want: want, Session: k.session.known(keyName{k.name, key})}
	return &get{keyspace: k, key: key, message: message}
}

func (g *get) send(a attempt) (err *Error) {
	g.message.TimeoutMs = a.timeoutMs()
	if g.reply, err = pipelined(a, a.node.kv.Get, g.message, (*pb.PipelineReply).GetGet); err.isReplyTooLarge() {
		err = g.stream(a)
	}
	if err == nil && g.reply.GetResolution().GetCause() == pb.Unresolved_CAUSE_TIMED_OUT {
		g.unmerged = g.reply
		return fromProblem(&pb.Problem{Detail: &pb.Problem_Unresolved{Unresolved: &pb.Unresolved{Cause: pb.Unresolved_CAUSE_TIMED_OUT}}})
	}
	return err
}

// stream performs the get with GetStream, for a reply that does not fit into one message.
func (g *get) stream(a attempt) *Error {
	g.message.TimeoutMs = a.timeoutMs()
	frames, err := a.node.kv.GetStream(a.ctx, g.message)
	if err != nil {
		return fromStatus(err, false)
	}
	g.reply = nil
	incomplete, total := map[uint32]*pb.Sibling_Value{}, 0
	for {
		frame, err := frames.Recv()
		if err == io.EOF {
			break
		} else if err != nil {
			return fromStatus(err, true)
		}
		chunk := frame.GetChunk()
		switch value := incomplete[chunk.GetIndex()]; {
		case frame.GetHeader() != nil && g.reply == nil:
			g.reply = frame.GetHeader()
			for index, sibling := range g.reply.GetSiblings() {
				if !isTombstone(sibling) {
					value := &pb.Sibling_Value{Value: []byte{}}
					sibling.Content, incomplete[uint32(index)] = value, value
				}
			}
		case chunk != nil && value != nil:
			total += len(chunk.GetBytes())
			if err := checkSize("reply", total, maxStreamedBytes); err != nil {
				return err
			}
			value.Value = append(value.Value, chunk.GetBytes()...)
			if chunk.GetLast() {
				delete(incomplete, chunk.GetIndex())
			}
		default:
			return protocolError("the frames of a streamed get are out of order")
		}
	}
	if g.reply == nil || len(incomplete) > 0 {
		return protocolError("a streamed get ended early")
	}
	return nil
}

// finish returns the result of a get whose attempts ended with err.
func (g *get) finish(err *Error) (*Entry, error) {
	if err != nil && g.unmerged != nil && !errors.Is(err, context.Canceled) {
		g.reply, err = g.unmerged, nil
	}
	if err != nil {
		return nil, err
	}
	g.keyspace.session.recordRead(keyName{g.keyspace.name, g.key}, g.message.GetSession(), g.reply.GetContext())
	return g.keyspace.newEntry(g.key, g.reply)
}

// Query queries the state of a replicated type through its plugin, which defines the format of path and of the
// result. An empty path selects the whole state. It fails with [ErrNotFound] if the key has no value, and with
// [ErrUnresolved] if the result would lack a write that is quarantined or not yet validated.
func (k *Keyspace) Query(ctx context.Context, key string, path []byte) ([]byte, error) {
	if err := checkKey(key); err != nil {
		return nil, err
	}
	message := &pb.QueryRequest{Keyspace: k.name, Key: []byte(key), Path: path, Read: k.quorum(k.read), Session: k.session.known(keyName{k.name, key})}
	ctx, cancel := k.client.withExplicitTimeout(ctx)
	defer cancel()
	var reply *pb.QueryReply
	err := k.run(ctx, reading, key, weight{replyFrom: k.name}, writeEffect{}, func(a attempt) (err *Error) {
		message.TimeoutMs = a.timeoutMs()
		reply, err = pipelined(a, a.node.kv.Query, message, (*pb.PipelineReply).GetQuery)
		return err
	})
	if err == nil {
		k.client.limiter.replies.record(k.name, len(reply.GetResult()))
		k.session.recordRead(keyName{k.name, key}, message.GetSession(), reply.GetContext())
		err = checkResolved(reply.GetResolution())
	}
	if err == nil && reply.GetState() != pb.State_STATE_FOUND {
		err = notFound(key)
	}
	if err != nil {
		return nil, err
	}
	return reply.GetResult(), nil
}

// checkResolved fails if a read has not merged everything that its key holds.
func checkResolved(resolution *pb.Resolution) *Error {
	if resolution.GetKind() != pb.Resolution_KIND_UNRESOLVED {
		return nil
	}
	detail := &pb.Unresolved{Reason: resolution.GetReason(), Cause: resolution.GetCause()}
	return fromProblem(&pb.Problem{Message: "the key is unresolved: " + detail.Reason, Detail: &pb.Problem_Unresolved{Unresolved: detail}})
}

func notFound(key string) *Error { return errorf(ErrNotFound, "the key %q has no value", key) }
