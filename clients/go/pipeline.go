package merganser

// This file decides which requests to one node share a stream. docs/decisions/storage.md gives the reasons.

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "merganser.example/merganser/merganserv1"
)

const (
	// A stream is opened after this many requests have overlapped with others, so that a useless one costs little.
	overlapsToOpen = 32
	// A larger message would hold up those behind it.
	maxPipelinedBytes = 32 << 10
	// largeRepliesFor is how long reads use unary calls after a larger reply.
	largeRepliesFor = time.Second
)

// pipeline holds the streams to one node.
type pipeline struct {
	kv          pb.KvClient
	headers     []string
	forced      bool
	openTimeout time.Duration

	inFlight     atomic.Int32
	overlaps     atomic.Uint32
	lastID       atomic.Uint64
	largeReplyAt atomic.Pointer[time.Time]
	current      atomic.Pointer[stream] // changes only under the mutex

	mutex   sync.Mutex
	opening *stream
}

// newPipeline returns nil if requests are not pipelined.
func newPipeline(kv pb.KvClient, s *settings) *pipeline {
	// An interceptor or stats handler among the dial options would no longer see each request.
	if s.pipelined == nil && s.hasDialOptions || s.pipelined != nil && !*s.pipelined {
		return nil
	}
	return &pipeline{kv: kv, headers: s.headers, forced: s.pipelined != nil, openTimeout: s.attemptTimeout}
}

// pipelined sends a request on a stream, or else with method. replyOf takes its reply from that of the stream.
func pipelined[Q proto.Message, R any](
	a attempt, method func(context.Context, Q, ...grpc.CallOption) (*R, error), message Q, replyOf func(*pb.PipelineReply) *R,
) (reply *R, err *Error) {
	p := a.node.pipeline
	if p == nil {
		return unary(a, method, message)
	}
	isWanted := p.inFlight.Add(1) > 1 || p.forced
	defer p.inFlight.Add(-1)
	answer, err := p.send(a, message, isWanted)
	switch {
	case err != nil:
		return nil, err
	case answer == nil:
		if reply, err = unary(a, method, message); err != nil {
			return nil, err
		}
	case answer.GetProblem() != nil:
		return nil, fromProblem(answer.GetProblem())
	default:
		if reply = replyOf(answer); reply == nil {
			return nil, protocolError("a pipelined reply does not match its request")
		}
	}
	if valueBytes(reply) > maxPipelinedBytes {
		p.largeReplyAt.Store(new(time.Now()))
	}
	return reply, nil
}

// send returns neither a reply nor an error if the request was not sent and needs a unary call. A request that does
// not want a stream uses one that is ready, but opens none.
func (p *pipeline) send(a attempt, message proto.Message, isWanted bool) (*pb.PipelineReply, *Error) {
	if a.ctx.Err() != nil {
		return nil, nil
	}
	if p.current.Load() == nil && !p.forced && (!isWanted || p.overlaps.Add(1)%overlapsToOpen != 0) {
		return nil, nil
	}
	request := p.encode(message, a.metadata)
	if request == nil {
		return nil, nil
	}
	s := p.submit(request, isWanted)
	if s == nil {
		return nil, nil
	}
	select {
	case <-request.done:
	case <-a.ctx.Done():
		s.abandon(request, a.ctx.Err())
	}
	return request.reply, request.err
}

// encode returns nil for a request that needs a call of its own.
func (p *pipeline) encode(message proto.Message, headers metadata.MD) *pending {
	envelope := &pb.PipelineRequest{Id: p.lastID.Add(1)}
	for name, values := range headers {
		// This is the only header that a request on a stream can have.
		if name != "traceparent" || len(values) != 1 {
			return nil
		}
		envelope.Traceparent = values[0]
	}
	isRead := false
	switch message := message.(type) {
	case *pb.GetRequest:
		envelope.Request, isRead = &pb.PipelineRequest_Get{Get: message}, true
	case *pb.QueryRequest:
		envelope.Request, isRead = &pb.PipelineRequest_Query{Query: message}, true
	case *pb.PutRequest:
		envelope.Request = &pb.PipelineRequest_Put{Put: message}
	case *pb.DeleteRequest:
		envelope.Request = &pb.PipelineRequest_Delete{Delete: message}
	case *pb.ApplyRequest:
		envelope.Request = &pb.PipelineRequest_Apply{Apply: message}
	default:
		return nil
	}
	if at := p.largeReplyAt.Load(); isRead && at != nil && time.Since(*at) < largeRepliesFor {
		return nil
	}
	if proto.Size(envelope) > maxPipelinedBytes {
		return nil
	}
	encoded, err := proto.Marshal(envelope)
	if err != nil {
		return nil // The unary call reports why.
	}
	return &pending{id: envelope.Id, message: encoded, done: make(chan struct{})}
}

// submit adds a request to a stream, and returns that, or nil if none can take it.
func (p *pipeline) submit(request *pending, isWanted bool) *stream {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	s, usage := p.current.Load(), 1.0
	if s != nil {
		if usage = s.usage(len(request.message)); usage > 1 {
			s.retire()
			s = nil
		}
	}
	if usage > 0.5 && isWanted && p.opening == nil {
		p.opening = openStream(p)
	}
	if s == nil && p.forced && p.opening.usage(len(request.message)) <= 1 {
		s = p.opening
	}
	if s != nil {
		s.add(request)
	}
	return s
}

// changed notes that a stream has become ready or was retired. It requires the mutex.
func (p *pipeline) changed(s *stream) {
	p.current.CompareAndSwap(s, nil)
	if s != p.opening {
		return
	}
	p.opening = nil
	// The old stream also goes if the new one has failed, or else each request would open another.
	old := p.current.Load()
	if !s.retired {
		p.current.Store(s)
	}
	if old != nil {
		old.retire()
	}
}

// valueBytes returns the size of what a read has found.
func valueBytes(reply any) (size int) {
	switch reply := reply.(type) {
	case *pb.GetReply:
		for _, sibling := range reply.GetSiblings() {
			size += len(sibling.GetValue())
		}
	case *pb.QueryReply:
		size = len(reply.GetResult())
	}
	return size
}
