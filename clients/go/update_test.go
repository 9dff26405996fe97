package merganser

import (
	"bytes"
	"context"
	"errors"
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

func TestADeclinedRerunIsUncertain(t *testing.T) {
	node := &fakeNode{value: []byte("base"), merges: true}
	node.failPuts(status.Error(codes.Unavailable, "lost"), changed(false))
	soldOut, runs := errors.New("sold out"), 0
	_, err := node.connect(t).Update(t.Context(), "tea", func([][]byte) ([]byte, error) {
		if runs++; runs > 1 {
			return nil, soldOut
		}
		return nil, nil
	})
	if runs != 2 || !errors.Is(err, ErrUncertain) || errors.Is(err, soldOut) {
		t.Errorf("%d runs: %v", runs, err)
	}
}
