package merganser

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "merganser.example/merganser/merganserv1"
)

func TestARerunContinuesItsRequest(t *testing.T) {
	failures := []error{status.Error(codes.Unavailable, "lost"), changed(false), changed(false), nil}
	puts := make(chan *pb.PutRequest, len(failures))
	node := &fakeNode{value: []byte("base"), merges: true, onPut: func(_ context.Context, put *pb.PutRequest) error {
		puts <- put
		return failures[len(puts)-1]
	}}
	var runs byte
	must(node.connect(t).Update(t.Context(), "tea", func([][]byte) ([]byte, error) {
		runs++
		return []byte{runs}, nil
	}))
	if len(puts) != len(failures) {
		t.Fatalf("%d puts", len(puts))
	}
	first := <-puts
	const rerun = pb.PutRequest_UPDATE_RUN_RERUN
	for i, run := range []pb.PutRequest_UpdateRun{pb.PutRequest_UPDATE_RUN_FIRST, rerun, rerun} {
		put := <-puts
		isRetry := put.RetryOfMsAgo > 0 && bytes.Equal(put.RequestId, first.RequestId)
		if !isRetry || !put.RefuseOverlap || put.UpdateRun != run || int(put.Value[0]) != i+1 {
			t.Errorf("retry %d: %v", i, put)
		}
	}
}

func TestADeclinedRerunKeepsTheCheck(t *testing.T) {
	puts := make(chan *pb.PutRequest, 10)
	node := &fakeNode{value: []byte("free"), merges: true, onPut: func(_ context.Context, put *pb.PutRequest) error {
		if puts <- put; len(puts) == 1 {
			return status.Error(codes.Unavailable, "lost")
		}
		if len(puts) <= 3 {
			return changed(false)
		}
		return nil
	}}
	runs := 0
	_, err := node.connect(t).Update(t.Context(), "tea", func([][]byte) ([]byte, error) {
		if runs++; runs > 1 {
			return nil, errors.New("taken")
		}
		return []byte("mine"), nil
	})
	uncertain, ok := errors.AsType[*UncertainError](err)
	if runs != 2 || len(puts) != 3 || !ok || !strings.Contains(err.Error(), "taken") {
		t.Fatalf("%d runs, %d puts: %v", runs, len(puts), err)
	}
	must(uncertain.Retry(t.Context()))
	first, _, last := <-puts, <-puts, <-puts
	if !bytes.Equal(last.RequestId, first.RequestId) || string(last.Value) != "mine" || !last.RefuseOverlap {
		t.Errorf("resent as %v", last)
	}
}
