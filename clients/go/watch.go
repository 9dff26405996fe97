package merganser

import (
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"

	pb "merganser.example/merganser/merganserv1"
)

// pollWait is how long a node may hold a poll while nothing changes.
const pollWait = time.Minute

// Watch iterates over the events of one key. cursor is nil, or that of an [EventSynced] to continue from.
//
// A watch reports states, not writes: it may skip or repeat a key's intermediate states, but never misses the
// final one. It ends only with an error, which is permanent, a failure to start, or wraps that of ctx. It does
// not take part in a session.
func (k *Keyspace) Watch(ctx context.Context, key string, cursor []byte) iter.Seq2[Event, error] {
	partition, sort := SplitKey(key)
	// An empty sort key that is not nil selects the entry without a sort key.
	return k.watch(ctx, &pb.WatchRequest{Key: []byte(partition), SortKey: append([]byte{}, sort...), Cursor: cursor})
}

// WatchPartition is like [Keyspace.Watch], for the keys that Partition, Prefix, From and To select. Partition is
// required, and the other fields of keys have no effect.
func (k *Keyspace) WatchPartition(ctx context.Context, keys Range, cursor []byte) iter.Seq2[Event, error] {
	return k.watch(ctx, &pb.WatchRequest{
		Key: []byte(keys.Partition), Cursor: cursor,
		SortPrefix: []byte(keys.Prefix), SortFrom: []byte(keys.From), SortTo: []byte(keys.To),
	})
}

func (k *Keyspace) watch(ctx context.Context, message *pb.WatchRequest) iter.Seq2[Event, error] {
	message.Keyspace, message.Read, message.Query = k.name, k.quorum(k.read), k.queryField()
	return func(yield func(Event, error) bool) {
		w := &watcher{keyspace: k, message: proto.CloneOf(message)}
		w.emit = func(event Event) bool { return yield(event, nil) }
		if err := w.run(ctx); err != nil {
			yield(Event{}, err)
		}
	}
}

// watcher is a running watch. It finds a node with a poll that returns at once, and which is retried like any
// read. It then makes long polls at that node until one fails. HTTP/2 keepalives fail the poll of a node that has
// stopped responding.
type watcher struct {
	differences
	keyspace *Keyspace
	message  *pb.WatchRequest
	node     *link // the node of the last poll, if that succeeded
	started  bool
}

// run returns nil once the caller wants no more events.
func (w *watcher) run(ctx context.Context) error {
	if err := checkKey(string(w.message.Key)); err != nil {
		return err
	}
	for {
		more, err := w.advance(ctx)
		if typed, ok := errors.AsType[*Error](err); ok && typed.isRetryable() && w.started && !w.hasEnded(ctx) {
			w.node = nil
			more, err = w.emit(Event{Type: EventInterrupted, Err: err}), nil
		}
		if !more {
			return err
		}
	}
}

func (w *watcher) hasEnded(ctx context.Context) bool {
	return ctx.Err() != nil || w.keyspace.client.closed.Load()
}

// advance emits the events of one reply.
func (w *watcher) advance(ctx context.Context) (more bool, err error) {
	reply, err := w.poll(ctx)
	if err != nil {
		return false, err
	}
	// If an item cannot be read, the range is listed again.
	w.started, w.message.Cursor = true, nil
	if reply.GetReset_() && !w.beginListing() {
		return false, nil
	}
	for _, item := range reply.GetItems() {
		if more, err := w.accept(ctx, item); !more {
			return false, err
		}
	}
	w.message.Cursor = reply.GetCursor()
	return w.endReply(reply.GetListingDone(), reply.GetMore(), reply.GetCursor()), nil
}

func (w *watcher) poll(ctx context.Context) (*pb.WatchReply, error) {
	c, wait := w.keyspace.client, pollWait
	var reply *pb.WatchReply
	send := func(a attempt) *Error {
		conn, err := a.node.polls.acquire()
		if err != nil {
			return err
		}
		defer a.node.polls.release(conn)
		a.replyBy = a.replyBy.Add(-wait)
		w.node, w.message.WaitMs, w.message.TimeoutMs = a.node, new(uint32(wait.Milliseconds())), a.timeoutMs()
		reply, err = unary(a, pb.NewKvClient(conn).Watch, w.message)
		return err
	}
	if w.node != nil {
		limit := wait + c.attemptTimeout
		long := &request{client: c, deadline: time.Now().Add(limit), attemptTimeout: limit, nodes: []*link{w.node}}
		// The deadline of ctx only cancels the poll. If the node knew it, it would end ever shorter polls before it.
		pollCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		if long.try(pollCtx, send) == nil {
			return reply, nil
		}
	}
	// The watches of a failed node should not all move at once.
	if w.started && !sleep(ctx, 100*time.Millisecond+rand.N(400*time.Millisecond)) {
		return nil, wrap(ErrUnavailable, ctx.Err())
	}
	wait = 0
	err := c.newRequest(ctx, reading, string(w.message.Key)).run(ctx, send)
	return reply, err.orNil()
}

func (w *watcher) accept(ctx context.Context, item *pb.ScanItem) (more bool, err error) {
	k, key, reply := w.keyspace, Key(string(item.GetKey()), string(item.GetSortKey())), item.GetReply()
	if reply == nil {
		g := k.newGet(key, pb.Want_WANT_RESOLVED)
		// Without the item's context, the get could miss a write that only the watched node has yet.
		if g.message.AtLeast = nil; len(item.GetContext()) > 0 {
			g.message.AtLeast = [][]byte{item.GetContext()}
		}
		if err := k.client.newRequest(ctx, reading, key).run(ctx, g.send); err != nil {
			return false, err
		}
		reply, g.reply.Acks = g.reply, nil
	}
	state, err := proto.Marshal(reply)
	if err != nil {
		return false, wrap(ErrServer, err)
	}
	entry, err := k.newEntry(key, reply)
	return err == nil && w.record(entry, state), err
}
