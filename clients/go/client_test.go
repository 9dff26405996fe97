package merganser

// These tests cover what is particular to Go. The conformance suite covers what all clients share.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/text/encoding/unicode"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "merganser.example/merganser/merganserv1"
)

// fakeNode finds value under every key, as a plugin's result, and passes each put to onPut.
type fakeNode struct {
	pb.UnimplementedKvServer
	value  []byte
	onPut  func(context.Context, *pb.PutRequest) error
	onWait func()
	// Without onRewrite, the node is too old for that call.
	onRewrite func(*pb.RewriteRequest) (string, error)

	readRevision, putRevision []byte
	merges                    bool
}

func (n *fakeNode) Now(context.Context, *pb.NowRequest) (*pb.NowReply, error) {
	return &pb.NowReply{Moment: &pb.Moment{Session: 1}, HeedsStoreBy: true}, nil
}

func (n *fakeNode) Get(context.Context, *pb.GetRequest) (*pb.GetReply, error) {
	return &pb.GetReply{
		State: pb.State_STATE_FOUND, Siblings: []*pb.Sibling{{Content: &pb.Sibling_Value{Value: n.value}}},
		Context: []byte("read"), Resolution: &pb.Resolution{Kind: pb.Resolution_KIND_RESOLVED},
		AcceptsBase: true, HeedsAtLeast: true, Revision: n.readRevision,
		MergesAtWrite: n.merges,
	}, nil
}

func (n *fakeNode) Put(ctx context.Context, put *pb.PutRequest) (*pb.WriteReply, error) {
	return &pb.WriteReply{Context: put.GetRequestId(), Revision: n.putRevision}, n.onPut(ctx, put)
}

func (n *fakeNode) Rewrite(ctx context.Context, request *pb.RewriteRequest) (*pb.RewriteReply, error) {
	if n.onRewrite == nil {
		return n.UnimplementedKvServer.Rewrite(ctx, request)
	}
	value, err := n.onRewrite(request)
	return &pb.RewriteReply{Value: []byte(value)}, err
}

// BatchWrite refuses its one item, as a node would that has restarted.
func (n *fakeNode) BatchWrite(context.Context, *pb.BatchWriteRequest) (*pb.BatchWriteReply, error) {
	late := &pb.WriteOutcome_Problem{Problem: &pb.Problem{Detail: &pb.Problem_Late{Late: &pb.Late{}}, Retry: pb.Problem_RETRY_OTHER_NODE}}
	return &pb.BatchWriteReply{Items: []*pb.WriteOutcome{{Outcome: late}}}, nil
}

// Scan returns pages without end.
func (n *fakeNode) Scan(_ context.Context, scan *pb.ScanRequest) (*pb.ScanReply, error) {
	stale := &pb.ScanItem_Problem{Problem: &pb.Problem{Detail: &pb.Problem_Stale{Stale: &pb.Stale{}}}}
	items := []*pb.ScanItem{{Key: []byte("bad"), Outcome: stale}, {Key: []byte("good"), Outcome: &pb.ScanItem_Reply{Reply: &pb.GetReply{}}}}
	return &pb.ScanReply{Items: items, Next: append(scan.GetPage(), 1)}, nil
}

// Watch lists nothing, and then never has a change.
func (n *fakeNode) Watch(ctx context.Context, poll *pb.WatchRequest) (*pb.WatchReply, error) {
	if poll.GetWaitMs() > 0 {
		n.onWait()
		<-ctx.Done()
	}
	return &pb.WatchReply{Reset_: true, ListingDone: true}, nil
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (n *fakeNode) connect(t testing.TB, options ...Option) *Keyspace {
	listener, server := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	pb.RegisterKvServer(server, n)
	pb.RegisterKeyspacesServer(server, echoKeyspaces{})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	client := must(Connect(t.Context(), listener.Addr().String(), options...))
	t.Cleanup(func() { _ = client.Close() })
	return client.Keyspace("carts")
}

// echoKeyspaces names the keyspace in its reply after the flags of an update.
type echoKeyspaces struct {
	pb.UnimplementedKeyspacesServer
}

func (echoKeyspaces) Update(_ context.Context, update *pb.UpdateKeyspaceRequest) (*pb.KeyspaceReply, error) {
	return &pb.KeyspaceReply{Keyspace: &pb.Keyspace{Name: fmt.Sprint(update.GetRollback(), update.GetForceLatticeChange())}}, nil
}

// recordPuts makes the node fail its first puts, and returns all that it receives.
func (n *fakeNode) recordPuts(failures int) chan *pb.PutRequest {
	puts := make(chan *pb.PutRequest, 1000)
	n.onPut = func(_ context.Context, put *pb.PutRequest) error {
		if puts <- put; len(puts) <= failures {
			return status.Error(codes.Unavailable, "lost")
		}
		return nil
	}
	return puts
}

func TestACancelledWriteIsUncertainOnlyIfItWasSent(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	carts := (&fakeNode{onPut: func(call context.Context, _ *pb.PutRequest) error {
		cancel()
		<-call.Done()
		return call.Err()
	}}).connect(t)

	_, err := carts.Put(ctx, "ada", nil, Blind())
	var uncertain *UncertainError
	if !errors.As(err, &uncertain) || !errors.Is(err, ErrUncertain) || !errors.Is(err, context.Canceled) || errors.Is(err, ErrUnavailable) {
		t.Errorf("in flight: %v", err)
	}
	_, err = carts.Put(ctx, "ada", nil, Blind())
	if errors.As(err, &uncertain) || !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.Canceled) {
		t.Errorf("before sending: %v", err)
	}
}

func TestAClosedClientDoesNotRetry(t *testing.T) {
	carts := (&fakeNode{}).connect(t, MaxAttempts(1<<30), Timeout(1<<60))
	_ = carts.client.Close()
	if _, err := carts.Put(t.Context(), "ada", nil, Blind()); !errors.Is(err, ErrUnavailable) {
		t.Error(err)
	}
}

func TestEditingAValueInPlaceChangesNeitherTheBaseNorARetry(t *testing.T) {
	node := &fakeNode{value: []byte("tea")}
	puts := node.recordPuts(1)
	entry := must(node.connect(t, MaxAttempts(1)).Get(t.Context(), "ada"))
	value := must(entry.Value())
	value[0] = 's'
	_, err := entry.Put(t.Context(), value)
	uncertain, ok := errors.AsType[*UncertainError](err)
	if !ok {
		t.Fatal(err)
	}
	value[0] = 'p'
	must(uncertain.Retry(t.Context()))
	for _, put := range []*pb.PutRequest{<-puts, <-puts} {
		if string(put.GetValue()) != "sea" || string(put.GetBase()) != "tea" {
			t.Errorf("sent %v", put)
		}
	}
	if string(must(entry.Value())) != "sea" || !bytes.Equal(entry.Context, uncertain.RequestID) {
		t.Errorf("the retry left the entry at %v", entry)
	}
}

func TestABaseThatWouldExceedTheRequestLimitIsLeftOut(t *testing.T) {
	node := &fakeNode{value: make([]byte, MaxValueBytes)}
	puts := node.recordPuts(0)
	must(must(node.connect(t).Get(t.Context(), "ada")).Put(t.Context(), node.value))
	if base := (<-puts).GetBase(); base != nil {
		t.Errorf("sent a base of %d bytes", len(base))
	}
}

func TestALateBatchDiscardsTheClockReading(t *testing.T) {
	carts := (&fakeNode{}).connect(t, MaxAttempts(1))
	batch := carts.Batch()
	batch.Put("ada", nil, Blind())
	if err := batch.Send(t.Context())[0].Err; !errors.Is(err, ErrLate) || carts.client.links[0].clock.Load() != nil {
		t.Errorf("the reading was kept after %v", err)
	}
}

func TestGoroutinesShareAClientAndASession(t *testing.T) {
	node := &fakeNode{}
	puts := node.recordPuts(0)
	carts := node.connect(t).WithSession()
	var writers sync.WaitGroup
	for range 100 {
		writers.Go(func() { must(must(carts.Get(t.Context(), "ada")).Put(t.Context(), nil)) })
	}
	writers.Wait()
	ids := map[string]bool{}
	for range 100 {
		ids[string((<-puts).GetRequestId())] = true
	}
	if known := len(carts.session.known(keyName{carts.name, "ada"}).GetContexts()); len(ids) != 100 || known == 0 || known > maxSessionContexts {
		t.Errorf("%d ids and %d contexts", len(ids), known)
	}
}

func TestASessionForgetsOnlyOldKeys(t *testing.T) {
	s := (&Keyspace{}).WithSession().session
	for key := range 3 * sessionKeys {
		s.recordWrite(keyName{key: fmt.Sprint(key)}, nil, &Written{Context: []byte("context")})
	}
	if s.known(keyName{key: "0"}) != nil || s.known(keyName{key: fmt.Sprint(2 * sessionKeys)}) == nil {
		t.Error("the session has the wrong keys")
	}
}

func TestAScanContinuesAfterABadKeyAndStopsWithItsLoop(t *testing.T) {
	var seen []string
	for entry, err := range (&fakeNode{}).connect(t).Scan(t.Context(), Range{}) {
		if errors.Is(err, ErrStale) && strings.Contains(err.Error(), `"bad"`) {
			seen = append(seen, "stale")
		} else {
			seen = append(seen, entry.Key)
		}
		if len(seen) == 3 {
			break
		}
	}
	if !slices.Equal(seen, []string{"stale", "good", "stale"}) {
		t.Error(seen)
	}
}

func TestADocumentKeepsWhatAnEditDoesNotTouch(t *testing.T) {
	node := &fakeNode{value: []byte(`{"id":12345678901234567890,"name":"<Ada>"}`)}
	puts := node.recordPuts(0)
	document := DocumentAt[map[string]any](node.connect(t), "ada")
	refusal := errors.New("no")
	if err := document.Update(t.Context(), func(*map[string]any) error { return refusal }); err != refusal || len(puts) > 0 {
		t.Fatalf("a failed edit gave %v and %d puts", err, len(puts))
	}
	if err := document.Update(t.Context(), func(d *map[string]any) error { (*d)["tea"] = 1; return nil }); err != nil {
		t.Fatal(err)
	}
	if sent := string((<-puts).GetValue()); sent != `{"id":12345678901234567890,"name":"<Ada>","tea":1}` {
		t.Error(sent)
	}
}

func TestSplitKeyInvertsKey(t *testing.T) {
	for _, parts := range [][2]string{{"ada", ""}, {"ada", "\xff/"}, {"ada", sortSeparator}, {"ada" + sortSeparator, ""}} {
		if partition, sort := SplitKey(Key(parts[0], parts[1])); parts != [2]string{partition, sort} {
			t.Errorf("%q became %q and %q", parts, partition, sort)
		}
	}
}

func TestBadSettingsAreRefusedBeforeConnecting(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ca.crt"), []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	noDial := DialOptions(grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		return nil, errors.New("the client tried to connect")
	}))
	for _, address := range []string{"", "node", "node:0", "node:65536", ":1", "https://node:1", "node:1,", "a:1 b:2"} {
		if _, err := Connect(t.Context(), address, noDial, MaxAttempts(1)); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("%q: %v", address, err)
		}
	}
	for i, option := range []Option{Token(""), Token("two secrets"), TokenFile(dir), TLSDir(dir), TLSDir(dir + "/missing"), Timeout(0), MaxAttempts(-1)} {
		_, err := Connect(t.Context(), "node:1", noDial, MaxAttempts(1), option)
		if !errors.Is(err, ErrInvalidArgument) || strings.Contains(err.Error(), "secrets") {
			t.Errorf("option %d: %v", i, err)
		}
	}
}

func TestATokenFileMayBeSavedByNotepadOrPowerShell(t *testing.T) {
	text, path := []byte("\ufeffmerganser_00ff\r\n"), filepath.Join(t.TempDir(), "token")
	for _, saved := range [][]byte{text, must(unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewEncoder().Bytes(text))} {
		var s settings
		if err := errors.Join(os.WriteFile(path, saved, 0o600), TokenFile(path)(&s)); err != nil || s.headers[1] != "Bearer merganser_00ff" {
			t.Errorf("%q: %v, %q", saved, err, s.headers)
		}
	}
}

func TestAWatchEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var types []EventType
	var last error
	for event, err := range (&fakeNode{onWait: cancel}).connect(t).Watch(ctx, "ada", nil) {
		types, last = append(types, event.Type), err
	}
	if !slices.Equal(types, []EventType{EventReset, EventSynced, ""}) || !errors.Is(last, context.Canceled) {
		t.Errorf("got %q and %v", types, last)
	}
}

func TestMisusedRequestIDsAreRefused(t *testing.T) {
	carts := (&fakeNode{}).connect(t)
	_, empty := carts.WithRequestID(nil).Put(t.Context(), "ada", nil, Blind())
	once := carts.WithRequestID(carts.client.NewRequestID())
	_, update := once.Update(t.Context(), "ada", nil)
	batch := once.Batch()
	batch.Apply("ada", []byte("+1"))
	for name, err := range map[string]error{"empty": empty, "update": update, "batch": batch.Send(t.Context())[0].Err} {
		if !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAnEmptyContextDeletesNothing(t *testing.T) {
	message := (&fakeNode{}).connect(t).newDelete("ada", Replacing(nil)).message
	if message.(*pb.DeleteRequest).GetBlind() {
		t.Error("the delete is blind, so in an lww keyspace it would remove any value")
	}
}

func TestARollbackIsForcedOnlyOnRequest(t *testing.T) {
	client := (&fakeNode{}).connect(t).client
	plain := must(client.RollbackKeyspace(t.Context(), "carts")).GetName()
	forced := must(client.ForceRollbackKeyspace(t.Context(), "carts")).GetName()
	if plain != "true false" || forced != "true true" {
		t.Errorf("got %q and %q", plain, forced)
	}
}
