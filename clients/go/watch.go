package merganser

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	pb "merganser.example/merganser/merganserv1"
)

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
		w := &watcher{keyspace: k, place: string(message.Key), message: proto.CloneOf(message)}
		w.emit = func(event Event) bool { return yield(event, nil) }
		if err := w.run(ctx); err != nil {
			yield(Event{}, err)
		}
	}
}

// watcher is a running watch.
type watcher struct {
	differences
	poller
	message *pb.WatchRequest
	base    deltaBase
}

// run returns nil once the caller wants no more events.
func (w *watcher) run(ctx context.Context) error {
	if err := checkKey(string(w.message.Key)); err != nil {
		return err
	}
	for {
		more, err := w.advance(ctx)
		if err != nil && w.survives(ctx, err) {
			more, err = w.emit(Event{Type: EventInterrupted, Err: err}), nil
		}
		if !more {
			return err
		}
	}
}

// advance emits the events of one reply.
func (w *watcher) advance(ctx context.Context) (more bool, err error) {
	reply, err := w.nextReply(ctx)
	if err != nil {
		return false, err
	}
	// If an item cannot be read, the range is listed again.
	w.message.Cursor = nil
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

// nextReply returns a reply with its item restored. After an unusable delta, it asks again without a base.
func (w *watcher) nextReply(ctx context.Context) (*pb.WatchReply, error) {
	for range 2 {
		if w.message.SortKey != nil {
			// An empty token that is not nil asks for deltas too.
			w.message.DeltaBase = append([]byte{}, w.base.token...)
		}
		reply, err := w.pollOnce(ctx)
		if err != nil || reply.GetItemDelta() == nil {
			return reply, err
		}
		if item, ok := w.base.restore(reply.GetItemDelta()); ok {
			reply.Items = append(reply.Items, item)
			return reply, nil
		}
	}
	return nil, protocolError("the item of a watch cannot be decoded")
}

func (w *watcher) pollOnce(ctx context.Context) (reply *pb.WatchReply, err error) {
	err = w.poll(ctx, func(a attempt, kv pb.KvClient, waitMs uint32) (err *Error) {
		w.message.WaitMs, w.message.TimeoutMs = &waitMs, a.timeoutMs()
		reply, err = unary(a, kv.Watch, w.message)
		return err
	})
	return reply, err
}

func (w *watcher) accept(ctx context.Context, item *pb.ScanItem) (more bool, err error) {
	key, reply, err := w.read(ctx, item)
	if err != nil {
		return false, err
	}
	state, err := proto.Marshal(reply)
	if err != nil {
		return false, wrap(ErrServer, err)
	}
	entry, err := w.keyspace.newEntry(key, reply)
	return err == nil && w.record(entry, state), err
}
