package merganser

import (
	"cmp"
	"context"
	"strconv"
	"sync"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "merganser.example/merganser/merganserv1"
)

const (
	maxBatchItems = 1000    // the protocol's limit on one call
	maxBatchBytes = 3 << 20 // the size at which a batch is split
	// maxRetriesInFlight limits the items of a batch that are retried or checked at the same time.
	maxRetriesInFlight = 64
)

// Result is the outcome of one item of a batch.
type Result[T any] struct {
	Value T
	Err   error
}

// BatchGet reads many keys in few calls, and returns one result for each, in order.
func (k *Keyspace) BatchGet(ctx context.Context, keys ...string) []Result[*Entry] {
	gets, items := make([]*get, len(keys)), make([]*batchItem, len(keys))
	for i, key := range keys {
		gets[i] = k.newGet(key, pb.Want_WANT_RESOLVED)
		items[i] = &batchItem{index: i, key: key, size: proto.Size(gets[i].message), send: gets[i].send, err: checkKey(key)}
	}
	send := func(a attempt, part []*batchItem) *Error {
		message := &pb.BatchGetRequest{}
		for _, item := range part {
			gets[item.index].message.TimeoutMs = a.timeoutMs()
			message.Items = append(message.Items, gets[item.index].message)
		}
		reply, err := unary(a, a.node.kv.BatchGet, message)
		if err != nil {
			return err
		}
		return distribute(part, reply.GetItems(), func(i int, reply *pb.GetReply) { gets[i].reply = reply })
	}
	k.client.runBatch(ctx, reading, items, send)
	results := make([]Result[*Entry], len(keys))
	for i, g := range gets {
		results[i].Value, results[i].Err = g.finish(items[i].err)
	}
	return results
}

// Batch collects writes to send in few calls. It is not a transaction: each write succeeds or fails on its own,
// in no particular order. The values must not be changed until [Batch.Send] has returned.
type Batch struct {
	keyspace *Keyspace
	writes   []*write
	next     *Keyspace // the handle for the next write, if that has a chosen id
}

// Batch returns an empty batch.
func (k *Keyspace) Batch() *Batch { return &Batch{keyspace: k} }

// WithRequestID chooses the id of the next write that is added, and returns b; see [Keyspace.WithRequestID].
//
//	batch.WithRequestID(id).Apply("visits", []byte("+1"))
func (b *Batch) WithRequestID(id []byte) *Batch {
	b.next = b.keyspace.WithRequestID(id)
	return b
}

// take returns the handle for one write.
func (b *Batch) take() *Keyspace {
	keyspace := cmp.Or(b.next, b.keyspace)
	b.next = nil
	return keyspace
}

// Put adds a [Keyspace.Put].
func (b *Batch) Put(key string, value []byte, basis Basis) {
	b.writes = append(b.writes, b.take().newPut(key, value, basis))
}

// Delete adds a [Keyspace.Delete].
func (b *Batch) Delete(key string, basis Basis) {
	b.writes = append(b.writes, b.take().newDelete(key, basis))
}

// Apply adds a [Keyspace.Apply].
func (b *Batch) Apply(key string, operation []byte) {
	b.writes = append(b.writes, b.take().newApply(key, operation))
}

// Send performs the writes, empties the batch, and returns one result for each write, in order.
func (b *Batch) Send(ctx context.Context) []Result[*Written] {
	writes := b.writes
	b.writes = nil
	items := make([]*batchItem, len(writes))
	for i, w := range writes {
		if w.invalid == nil {
			w.invalid = b.keyspace.refuseRequestID("a batch")
		}
		items[i] = &batchItem{index: i, key: w.key, size: proto.Size(w.message), send: w.send, err: w.invalid}
	}
	b.keyspace.client.runBatch(ctx, writing, items, func(a attempt, part []*batchItem) *Error {
		// A batch may need long to be stored, so it stays at its node.
		until, err := a.until(false, false)
		if err != nil {
			return err
		}
		message := &pb.BatchWriteRequest{}
		for _, item := range part {
			writes[item.index].stamp(a, until)
			message.Items = append(message.Items, writeItem(writes[item.index].message))
		}
		reply, err := unary(a, a.node.kv.BatchWrite, message)
		if err != nil {
			return err
		}
		err = distribute(part, reply.GetItems(), func(i int, reply *Written) { writes[i].reply = reply })
		for _, item := range part {
			if item.err != nil {
				item.err.cancelsDuplicates = a.node.cancelsDuplicates(writes[item.index])
			}
		}
		return err
	})
	results := make([]Result[*Written], len(writes))
	for i, w := range writes {
		results[i].Value, results[i].Err = w.finish(items[i].err)
	}
	return results
}

func writeItem(message proto.Message) *pb.WriteItem {
	item := &pb.WriteItem{}
	switch message := message.(type) {
	case *pb.PutRequest:
		item.Write = &pb.WriteItem_Put{Put: message}
	case *pb.DeleteRequest:
		item.Write = &pb.WriteItem_Delete{Delete: message}
	case *pb.ApplyRequest:
		item.Write = &pb.WriteItem_Apply{Apply: message}
	}
	return item
}

// batchItem is what runBatch needs to know of a get or a write.
type batchItem struct {
	index int
	key   string
	size  int
	send  func(attempt) *Error // sends the item alone
	err   *Error
}

// runBatch sends the valid items in parts, each once, and retries those that fail one by one.
func (c *Client) runBatch(ctx context.Context, mode mode, items []*batchItem, send func(attempt, []*batchItem) *Error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "merganser-max-reply-bytes", strconv.Itoa(maxReplyBytes))
	slots := make(chan struct{}, maxRetriesInFlight)
	for _, part := range split(items) {
		first := c.newRequest(ctx, mode, part[0].key)
		partErr := first.try(ctx, func(a attempt) *Error { return send(a, part) })
		var retries sync.WaitGroup
		for _, item := range part {
			if partErr != nil {
				item.err = new(*partErr)
			}
			if item.err == nil {
				continue
			}
			node := first.nodes[first.node]
			item.err.Node = node.address
			if item.err.Code == ErrLate {
				// The retry goes to another node, so this one would refuse the next batch too.
				node.clock.Store(nil)
			}
			slots <- struct{}{}
			retries.Go(func() {
				defer func() { <-slots }()
				alone := *first
				if mode == reading && item.err.isReplyTooLarge() {
					item.err = alone.try(ctx, item.send)
				}
				item.err = alone.retry(ctx, item.err, item.send)
			})
		}
		retries.Wait()
	}
}

// split groups the valid items, in order, into parts that fit into one call.
func split(items []*batchItem) (parts [][]*batchItem) {
	size := 0
	for _, item := range items {
		if item.err != nil {
			continue
		}
		if len(parts) == 0 || len(parts[len(parts)-1]) == maxBatchItems || size+item.size > maxBatchBytes {
			parts, size = append(parts, nil), 0
		}
		parts[len(parts)-1], size = append(parts[len(parts)-1], item), size+item.size
	}
	return parts
}

// batchOutcome is the outcome of one item whose reply is an R.
type batchOutcome[R any] interface {
	GetReply() *R
	GetProblem() *pb.Problem
}

// distribute gives each item of a part its error, or passes its index and its reply to succeed.
func distribute[R any, O batchOutcome[R]](part []*batchItem, outcomes []O, succeed func(int, *R)) *Error {
	if len(outcomes) != len(part) {
		return protocolError("the reply to a batch has the wrong number of items")
	}
	for i, outcome := range outcomes {
		switch {
		case outcome.GetReply() != nil:
			succeed(part[i].index, outcome.GetReply())
		case outcome.GetProblem() != nil:
			part[i].err = fromProblem(outcome.GetProblem())
		default:
			part[i].err = protocolError("an item of a batch has no outcome")
		}
	}
	return nil
}
