package merganser

import (
	"context"
	"errors"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "merganser.example/merganser/merganserv1"
)

func changed(conclusive bool) error {
	problem := &pb.Problem{Detail: &pb.Problem_Changed{Changed: &pb.Changed{Conclusive: conclusive}}}
	return must(status.New(codes.Aborted, "changed").WithDetails(problem)).Err()
}

// failPuts makes the node fail its first puts with these errors. The function tells which puts were retries.
func (n *fakeNode) failPuts(failures ...error) func() []bool {
	seen := make(chan bool, 100)
	n.onPut = func(_ context.Context, put *pb.PutRequest) error {
		if seen <- put.GetRetryOfMsAgo() > 0; len(seen) <= len(failures) {
			return failures[len(seen)-1]
		}
		return nil
	}
	return func() (retries []bool) {
		for len(seen) > 0 {
			retries = append(retries, <-seen)
		}
		return retries
	}
}

func TestAnEntryHasTheRevisionOfItsValue(t *testing.T) {
	node := &fakeNode{readRevision: []byte{0x0f}, putRevision: []byte{0x80}}
	node.failPuts()
	entry := must(node.connect(t).Get(t.Context(), "tea"))
	before := entry.Revision
	after := RevisionOf(must(entry.Put(t.Context(), nil)))
	if before != "0f" || after <= before || entry.Revision != after {
		t.Errorf("read %q, wrote %q, and the entry has %q", before, after, entry.Revision)
	}
	if other := must((&fakeNode{}).connect(t).Get(t.Context(), "tea")); other.Revision != "" {
		t.Errorf("another keyspace has the revision %q", other.Revision)
	}
}

func TestAnUpdateContinuesAfterAConclusiveRetry(t *testing.T) {
	node := &fakeNode{}
	retries := node.failPuts(status.Error(codes.Unavailable, "lost"), changed(true))
	must(node.connect(t).Update(t.Context(), "tea", func([][]byte) ([]byte, error) { return nil, nil }))
	if got := retries(); !slices.Equal(got, []bool{false, true, false}) {
		t.Errorf("retries: %v", got)
	}
}

func TestOnlyAConclusiveRetryEndsUncertainty(t *testing.T) {
	node := &fakeNode{}
	retries := node.failPuts(status.Error(codes.Unavailable, "lost"), changed(false), changed(true))
	_, err := node.connect(t).Put(t.Context(), "tea", nil, Replacing([]byte("read")))
	uncertain, ok := errors.AsType[*UncertainError](err)
	if !ok {
		t.Fatal(err)
	}
	if _, err = uncertain.Retry(t.Context()); !errors.Is(err, ErrChanged) || errors.Is(err, ErrUncertain) {
		t.Error(err)
	}
	if got := retries(); !slices.Equal(got, []bool{false, true, true}) {
		t.Errorf("retries: %v", got)
	}
}

func TestABatchDoesNotMarkTheRetryOfARefusedWrite(t *testing.T) {
	node := &fakeNode{}
	retries := node.failPuts()
	batch := node.connect(t).Batch()
	batch.Put("tea", nil, IfAbsent())
	if err := batch.Send(t.Context())[0].Err; err != nil {
		t.Fatal(err)
	}
	if got := retries(); !slices.Equal(got, []bool{false}) {
		t.Errorf("retries: %v", got)
	}
}

func TestOnlyAnAtomicWriteHasAFencingToken(t *testing.T) {
	if token := must(FencingToken(&Written{Revision: []byte{1}})); token != "01" {
		t.Fatal(token)
	}
	if _, err := FencingToken(&Written{}); !errors.Is(err, ErrInvalidArgument) {
		t.Fatal(err)
	}
}
