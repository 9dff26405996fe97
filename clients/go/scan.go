package merganser

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"strings"
	"sync"

	pb "merganser.example/merganser/merganserv1"
)

// errGone makes a scan skip a key that was deleted after its page had listed it.
var errGone = errors.New("the key is gone")

// Range selects the keys of a scan. The zero Range is the whole keyspace, in an unspecified order.
type Range struct {
	// Partition selects the keys with this partition key, in the order of their sort keys; see [Key].
	Partition string
	// Prefix, From (inclusive) and To (exclusive) restrict a partition's sort keys.
	Prefix, From, To string
	// Backwards reverses the order of a partition.
	Backwards bool
	// Segments splits a whole keyspace into this many parts for parallel readers, and Segment selects one,
	// counted from 0.
	Segment, Segments uint32
	// PageLimit is the largest number of keys to fetch at once, at most 4,096. 0 leaves it to the node.
	PageLimit uint32
}

// Scan iterates over entries, and fetches pages as needed. It is not a snapshot: each entry is what a get would
// have returned at some time after its page was requested.
//
// An error for one key leaves the others readable, so the loop may continue. An error for a page ends it. If ctx
// has no deadline, the client's timeout applies to each page.
func (k *Keyspace) Scan(ctx context.Context, keys Range) iter.Seq2[*Entry, error] {
	return scan(ctx, k, keys, pb.ScanRequest_SHOW_VALUES, func(key string, item *pb.ScanItem) (*Entry, error) {
		switch {
		case item.GetReply() != nil:
			return k.newEntry(key, item.GetReply())
		case item.GetProblem().GetTooLarge() != nil && k.query == nil:
			// Siblings that do not fit into a page can still be read with a get.
			entry, err := k.Get(ctx, key)
			if err != nil {
				return nil, fmt.Errorf("key %q: %w", key, err)
			}
			if !entry.Found() {
				return nil, errGone
			}
			return entry, nil
		case item.GetProblem() != nil:
			return nil, fmt.Errorf("key %q: %w", key, fromProblem(item.GetProblem()))
		}
		return nil, protocolError("a scanned key has no value with a context")
	})
}

// Keys is like [Keyspace.Scan], without reading values.
func (k *Keyspace) Keys(ctx context.Context, keys Range) iter.Seq2[string, error] {
	return scan(ctx, k, keys, pb.ScanRequest_SHOW_KEYS, func(key string, _ *pb.ScanItem) (string, error) { return key, nil })
}

// warnOfPrefix warns only once, because such a partition may really be empty.
var warnOfPrefix = sync.OnceFunc(func() {
	slog.Warn("a scan of a partition that ends in a slash found nothing; a partition is a whole key, not a prefix, " +
		"so store paths as a partition and a sort key")
})

func scan[T any](ctx context.Context, k *Keyspace, keys Range, show pb.ScanRequest_Show, convert func(string, *pb.ScanItem) (T, error)) iter.Seq2[T, error] {
	items := paged(func(page []byte) ([]*pb.ScanItem, []byte, error) {
		message := &pb.ScanRequest{
			Keyspace: k.name, Key: []byte(keys.Partition), Show: show, Read: k.quorum(k.read), Page: page,
			SortPrefix: []byte(keys.Prefix), SortFrom: []byte(keys.From), SortTo: []byte(keys.To),
			Backwards: keys.Backwards, Segment: keys.Segment, Segments: keys.Segments, Limit: keys.PageLimit,
		}
		if show == pb.ScanRequest_SHOW_VALUES {
			message.Query = k.queryField()
		}
		var reply *pb.ScanReply
		err := k.client.newRequest(ctx, reading, keys.Partition+string(page)).run(ctx, func(a attempt) (err *Error) {
			message.TimeoutMs = a.timeoutMs()
			reply, err = unary(a, a.node.kv.Scan, message)
			return err
		})
		isEmpty := err == nil && len(page) == 0 && len(reply.GetItems()) == 0 && len(reply.GetNext()) == 0
		if isEmpty && strings.HasSuffix(keys.Partition, "/") && keys.Prefix+keys.From+keys.To == "" {
			warnOfPrefix()
		}
		return reply.GetItems(), reply.GetNext(), err.orNil()
	})
	return func(yield func(T, error) bool) {
		for item, err := range items {
			var converted T
			if err == nil {
				converted, err = convert(Key(string(item.GetKey()), string(item.GetSortKey())), item)
			}
			if err != errGone && !yield(converted, err) {
				return
			}
		}
	}
}

// paged iterates over the items of all pages, and ends after the error of a page.
func paged[T any](fetch func(page []byte) (items []*T, next []byte, err error)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		var page []byte
		for {
			items, next, err := fetch(page)
			if err == nil && len(next) > 0 && bytes.Equal(next, page) {
				err = protocolError("no progress: the next page token equals the current one")
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
			// Only a missing token ends the pages; one may be empty before that.
			if page = next; len(page) == 0 {
				return
			}
		}
	}
}
