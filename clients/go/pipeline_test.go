package merganser

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "merganser.example/merganser/merganserv1"
)

// streamingNode gives replies whose context names the way by which they came. Some keys have a special effect.
type streamingNode struct {
	fakeNode
	refusesStreams bool
	streams        atomic.Int32
	held           chan func() // answers a get of the key "held"
	ended          chan struct{}
}

func (n *streamingNode) Get(ctx context.Context, get *pb.GetRequest) (*pb.GetReply, error) {
	if string(get.GetKey()) == "held" {
		n.held <- nil
		<-ctx.Done()
	}
	return &pb.GetReply{Context: []byte("unary")}, nil
}

func (n *streamingNode) Put(context.Context, *pb.PutRequest) (*pb.WriteReply, error) {
	return &pb.WriteReply{Context: []byte("unary")}, nil
}

func (n *streamingNode) Pipeline(call pb.Kv_PipelineServer) error {
	n.streams.Add(1)
	defer func() { n.ended <- struct{}{} }()
	if n.refusesStreams {
		return status.Error(codes.Unimplemented, "no streams")
	}
	for received := 0; ; {
		request, err := call.Recv()
		if err != nil {
			return err
		}
		received += proto.Size(request) + prefixBytes
		found := &pb.GetReply{Context: []byte("stream" + request.GetTraceparent())}
		reply := &pb.PipelineReply{Id: request.GetId(), Outcome: &pb.PipelineReply_Get{Get: found}}
		switch key := string(request.GetGet().GetKey()) + string(request.GetPut().GetKey()); {
		case key == "breaks" || received > 1<<20:
			return status.Error(codes.InvalidArgument, "this is about another request")
		case key == "held":
			n.held <- func() { _ = call.Send(reply) }
			continue
		case key == "large":
			found.Siblings = []*pb.Sibling{{Content: &pb.Sibling_Value{Value: make([]byte, 40_000)}}}
		case request.GetPut() != nil:
			reply.Outcome = &pb.PipelineReply_Write{Write: &pb.WriteReply{Context: []byte("stream")}}
		}
		_ = call.Send(reply)
	}
}

func (n *streamingNode) connect(t *testing.T, options ...Option) *Keyspace {
	n.held, n.ended = make(chan func(), 2), make(chan struct{}, 1000)
	listener, server := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	pb.RegisterKvServer(server, n)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	options = append(options, MaxAttempts(1), Timeout(time.Minute), AttemptTimeout(time.Minute))
	client := must(Connect(t.Context(), listener.Addr().String(), options...))
	t.Cleanup(func() { _ = client.Close() })
	return client.Keyspace("carts")
}

func wayOfGet(ctx context.Context, keys *Keyspace, key string) string {
	return string(must(keys.Get(ctx, key)).Context)
}

func wayOfPut(ctx context.Context, keys *Keyspace, size int) string {
	return string(must(keys.Put(ctx, "a", make([]byte, size), Blind())).GetContext())
}

func expectWays(t *testing.T, expected string, ways ...string) {
	t.Helper()
	if !slices.Equal(ways, strings.Fields(expected)) {
		t.Errorf("expected %s, got %v", expected, ways)
	}
}

func TestOnlyOverlappingRequestsArePipelined(t *testing.T) {
	node, ctx := &streamingNode{}, t.Context()
	keys := node.connect(t)
	for range 2 * overlapsToOpen {
		expectWays(t, "unary", wayOfGet(ctx, keys, "a"))
	}
	if node.streams.Load() != 0 {
		t.Error("lone requests opened a stream")
	}
	go func() { _, _ = keys.Get(ctx, "held") }()
	<-node.held
	for range 100_000 {
		if wayOfGet(ctx, keys, "a") == "stream" {
			return
		}
	}
	t.Error("no request was pipelined")
}

func TestOptionsSwitchPipeliningOff(t *testing.T) {
	for _, option := range []Option{Pipelined(false), DialOptions(grpc.WithNoProxy())} {
		if (&streamingNode{}).connect(t, option).client.links[0].pipeline != nil {
			t.Error("the client pipelines")
		}
	}
}

func TestARefusedStreamFailsNoWrite(t *testing.T) {
	keys := (&streamingNode{refusesStreams: true}).connect(t, Pipelined(true))
	expectWays(t, "unary", wayOfPut(t.Context(), keys, 1))
}

func TestABrokenStreamMakesAWriteUncertain(t *testing.T) {
	keys := (&streamingNode{}).connect(t, Pipelined(true))
	if _, err := keys.Put(t.Context(), "breaks", nil, Blind()); !errors.Is(err, ErrUncertain) {
		t.Error(err)
	}
	expectWays(t, "stream", wayOfGet(t.Context(), keys, "a"))
}

func TestStreamsAreReplacedBeforeAMebibyte(t *testing.T) {
	keys := (&streamingNode{}).connect(t, Pipelined(true))
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			for range 20 {
				expectWays(t, "stream", wayOfPut(t.Context(), keys, 30_000))
			}
		})
	}
	callers.Wait()
}

func TestLargeValuesUseUnaryCalls(t *testing.T) {
	keys, ctx := (&streamingNode{}).connect(t, Pipelined(true)), t.Context()
	expectWays(t, "unary stream", wayOfPut(ctx, keys, 40_000), wayOfGet(ctx, keys, "large"))
	// This keeps the large reply recent on a busy machine.
	*keys.client.links[0].pipeline.largeReplyAt.Load() = time.Now().Add(time.Hour)
	expectWays(t, "unary stream", wayOfGet(ctx, keys, "a"), wayOfPut(ctx, keys, 1))
}

func TestACancellationEndsOnlyItsRequest(t *testing.T) {
	node, results := &streamingNode{}, make(chan error)
	keys := node.connect(t, Pipelined(true))
	get := func(ctx context.Context) {
		_, err := keys.Get(ctx, "held")
		results <- err
	}
	ctx, cancel := context.WithCancel(t.Context())
	go get(ctx)
	<-node.held
	expectWays(t, "stream", wayOfGet(t.Context(), keys, "a"))
	go get(t.Context())
	answer := <-node.held
	cancel()
	if err := <-results; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	answer()
	if err := <-results; err != nil {
		t.Error(err)
	}
	<-node.ended
}

func TestEachRequestKeepsItsMetadata(t *testing.T) {
	keys := (&streamingNode{}).connect(t, Pipelined(true))
	with := func(name string) string {
		return wayOfGet(metadata.AppendToOutgoingContext(t.Context(), name, "-span"), keys, "a")
	}
	expectWays(t, "stream-span unary stream", with("traceparent"), with("tenant"), wayOfGet(t.Context(), keys, "a"))
}

func TestAnUnencodableRequestFailsAlone(t *testing.T) {
	node := &streamingNode{}
	keys := node.connect(t, Pipelined(true))
	if _, err := keys.client.Keyspace("\xff").Get(t.Context(), "a"); err == nil || node.streams.Load() != 0 {
		t.Errorf("%v, with %d streams", err, node.streams.Load())
	}
}
