package merganser

import (
	"context"
	"runtime"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "merganser.example/merganser/merganserv1"
)

// The limits of a stream. It is replaced once it has reached half of any of them.
const (
	maxStreamAge = 10 * time.Second
	// By default, nginx ends a call whose messages together exceed 1 MiB.
	maxStreamBytes = 1_000_000
	// By default, a node stops reading a stream that has this many unanswered requests.
	maxPending = 512
)

// prefixBytes is what gRPC adds to each message.
const prefixBytes = 5

// stream is one call of Kv.Pipeline. It sends requests only once the node has answered a probe, so a refused
// stream leaves none uncertain. The mutex of its pipeline guards its fields and those of its requests.
type stream struct {
	pipeline *pipeline
	cancel   context.CancelFunc
	wake     chan struct{} // tells the writer that the queue is not empty
	timer    *time.Timer
	readyAt  time.Time
	bytes    int
	pending  map[uint64]*pending
	queue    []*pending
	retired  bool // whether it takes no more requests; it ends with the last reply
}

// pending is a request on a stream.
type pending struct {
	id uint64
	// message is already encoded, because a retry changes the original, and a failure to encode ends a stream.
	message []byte
	sent    bool
	done    chan struct{}
	// If neither is set once it is done, the request was not sent and needs a unary call.
	reply *pb.PipelineReply
	err   *Error
}

// openStream requires the mutex.
func openStream(p *pipeline) *stream {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(context.Background(), p.headers...))
	s := &stream{pipeline: p, cancel: cancel, wake: make(chan struct{}, 1), pending: map[uint64]*pending{}}
	s.timer = time.AfterFunc(p.openTimeout, func() {
		p.mutex.Lock()
		defer p.mutex.Unlock()
		s.retire()
	})
	go func() { s.end(s.read(ctx)) }()
	return s
}

// usage returns the highest fraction of a limit that the stream would use with another request. It requires
// the mutex.
func (s *stream) usage(size int) float64 {
	var age time.Duration
	if !s.readyAt.IsZero() {
		age = time.Since(s.readyAt)
	}
	bytes, pending := s.bytes+prefixBytes+size, len(s.pending)+1
	return max(float64(age)/float64(maxStreamAge), float64(bytes)/maxStreamBytes, float64(pending)/maxPending)
}

// add requires the mutex.
func (s *stream) add(request *pending) {
	s.pending[request.id] = request
	s.queue = append(s.queue, request)
	s.bytes += prefixBytes + len(request.message)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// abandon ends a request whose context has ended, unless it is done already.
func (s *stream) abandon(request *pending, cause error) {
	s.pipeline.mutex.Lock()
	defer s.pipeline.mutex.Unlock()
	if s.pending[request.id] == nil {
		return
	}
	request.err = &Error{Code: ErrUnavailable, Message: cause.Error(), unknownEffect: request.sent}
	s.finish(request)
	// The request still counts toward the node's limit, and only the end of the stream can cancel it.
	if request.sent {
		s.retire()
	}
}

// retire requires the mutex.
func (s *stream) retire() {
	if s.retired {
		return
	}
	s.retired = true
	s.timer.Stop()
	s.pipeline.changed(s)
	if len(s.pending) == 0 || s.readyAt.IsZero() {
		s.cancel()
	}
}

// finish requires the mutex.
func (s *stream) finish(request *pending) {
	delete(s.pending, request.id)
	close(request.done)
	if s.retired && len(s.pending) == 0 {
		s.cancel()
	}
}

// read opens the stream, and delivers its replies until it ends.
func (s *stream) read(ctx context.Context) error {
	call, err := s.pipeline.kv.Pipeline(ctx)
	if err != nil {
		return err
	}
	// Every node answers an empty request with an error and without any effect. Recv reports a failure to send.
	_ = call.Send(&pb.PipelineRequest{})
	if _, err := call.Recv(); err != nil {
		return err
	}
	s.markReady()
	go s.write(ctx, call)
	for {
		reply, err := call.Recv()
		if err != nil {
			return err
		}
		s.deliver(reply)
	}
}

func (s *stream) markReady() {
	s.pipeline.mutex.Lock()
	defer s.pipeline.mutex.Unlock()
	if !s.retired {
		s.readyAt = time.Now()
		s.timer.Reset(maxStreamAge)
		s.pipeline.changed(s)
	}
}

func (s *stream) deliver(reply *pb.PipelineReply) {
	s.pipeline.mutex.Lock()
	defer s.pipeline.mutex.Unlock()
	if request := s.pending[reply.GetId()]; request != nil {
		request.reply = reply
		s.finish(request)
	}
}

// write sends the queued requests. Callers cannot do so themselves, because Send may outlast their deadlines.
func (s *stream) write(ctx context.Context, call pb.Kv_PipelineClient) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		// The scheduler runs a woken goroutine next. Yielding lets other callers add their requests to the same write.
		runtime.Gosched()
		for message := s.next(ctx); message != nil; message = s.next(ctx) {
			// Unknown fields are written as they are.
			encoded := &pb.PipelineRequest{}
			encoded.ProtoReflect().SetUnknown(message)
			if call.Send(encoded) != nil {
				return
			}
		}
	}
}

// next takes the next request that still waits, or returns nil.
func (s *stream) next(ctx context.Context) []byte {
	s.pipeline.mutex.Lock()
	defer s.pipeline.mutex.Unlock()
	for len(s.queue) > 0 && ctx.Err() == nil {
		request := s.queue[0]
		s.queue = s.queue[1:]
		if s.pending[request.id] != nil {
			request.sent = true
			return request.message
		}
	}
	return nil
}

// end fails the remaining requests. Whatever ended the stream says nothing about their effect.
func (s *stream) end(err error) {
	s.pipeline.mutex.Lock()
	defer s.pipeline.mutex.Unlock()
	s.retire()
	for _, request := range s.pending {
		if request.sent {
			message := "the stream ended: " + status.Convert(err).Message()
			request.err = &Error{Code: ErrUnavailable, Message: message, unknownEffect: true}
		}
		s.finish(request)
	}
}
