package merganser

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

// FeedEventType says what a [FeedEvent] reports.
type FeedEventType string

const (
	// FeedReset says that a listing of all keys begins. Discard the saved cursor. Then either discard all keys, or
	// mark them and discard those that are still marked at FeedListingDone. A feed without a cursor begins with
	// it. Otherwise it occurs only with AllowReset, and Reason says why.
	FeedReset FeedEventType = "reset"
	// FeedChanged says that Key has the value or the siblings in Entry.
	FeedChanged FeedEventType = "changed"
	// FeedRemoved says that Key was deleted or has expired. The caller may never have seen it.
	FeedRemoved FeedEventType = "removed"
	// FeedListingDone says that the listing is complete. Keys that it did not deliver are gone.
	FeedListingDone FeedEventType = "listing_done"
	// FeedCheckpoint says to store the effects of all earlier events, and with or after them Cursor. It also sets
	// CaughtUp and Lag. An idle feed repeats this once a minute.
	FeedCheckpoint FeedEventType = "checkpoint"
	// FeedInterrupted says that no node can serve the feed because of Err. It keeps trying, and misses nothing.
	FeedInterrupted FeedEventType = "interrupted"
)

// FeedEvent is an event of the change feed. A caller that applies all of them holds a copy of the keyspace. Type
// says which of the other fields are set.
type FeedEvent struct {
	Type   FeedEventType
	Key    string
	Entry  *Entry
	Cursor []byte
	// CaughtUp says that the listing is complete and no further changes are waiting.
	CaughtUp bool
	// Lag is the age of the oldest change that is waiting, or 0 if none is known.
	Lag    time.Duration
	Reason string
	Err    error
}

// Feed selects what [Keyspace.Changes] delivers. The zero Feed lists the whole keyspace, and then follows it.
type Feed struct {
	// Cursor is that of a [FeedCheckpoint] to continue from, in any process.
	Cursor []byte
	// AllowReset declares that the caller handles [FeedReset] at any time. Without it, a feed that cannot continue
	// from its cursor fails with [ErrInvalidArgument], because a caller that ignored the reset would keep deleted
	// keys forever.
	AllowReset bool
	// Segments divides the keyspace among up to 64 consumers, and Segment selects one part, counted from 0. A
	// cursor also works for any part of its segment.
	Segment, Segments uint32
	// PageLimit is the largest number of keys between two checkpoints, at most 4,096. 0 means 250.
	PageLimit uint32
	// FromNow starts without a listing, both at first and after a reset, which also works while a node is down. Every
	// change after [FeedReset] is delivered, and no [FeedListingDone] follows.
	FromNow bool
}

// Changes iterates over the change feed. The keyspace needs the setting ChangeFeedMs.
//
// The feed reports states, not writes: it may skip or repeat a key's intermediate states, but never misses the
// final one. It ends only with an error, which is permanent, a failure to start, or wraps that of ctx. It does
// not take part in a session.
func (k *Keyspace) Changes(ctx context.Context, feed Feed) iter.Seq2[FeedEvent, error] {
	return func(yield func(FeedEvent, error) bool) {
		c := &consumer{
			// Any node can serve a feed. The place spreads the segments over the nodes.
			keyspace: k, place: fmt.Sprint(k.name, feed.Segment),
			message: &pb.ChangesRequest{
				Keyspace: k.name, Cursor: bytes.Clone(feed.Cursor), Query: k.queryField(),
				Segment: feed.Segment, Segments: feed.Segments, Limit: feed.PageLimit, FromNow: feed.FromNow,
			},
			allowReset: feed.AllowReset,
			emit:       func(event FeedEvent) bool { return yield(event, nil) },
		}
		if err := c.run(ctx); err != nil {
			yield(FeedEvent{}, err)
		}
	}
}

// consumer is a running feed.
type consumer struct {
	poller
	message    *pb.ChangesRequest
	allowReset bool
	wasReset   bool
	emit       func(FeedEvent) bool // returns whether the caller wants more
}

// run returns nil once the caller wants no more events.
func (c *consumer) run(ctx context.Context) error {
	for {
		more, err := c.advance(ctx)
		// The next poll repeats the unfinished reply. Without a cursor, that is a reset.
		canRepeat := c.allowReset || len(c.message.Cursor) > 0 || !c.wasReset
		// A node has accepted the request. A listing needs all nodes, so one that is down must not be fatal.
		if errors.Is(err, ErrNotEnoughReplicas) {
			c.started = true
		}
		if err != nil && c.survives(ctx, err) && canRepeat {
			more, err = c.emit(FeedEvent{Type: FeedInterrupted, Err: err}), nil
		}
		if !more {
			return err
		}
	}
}

// advance emits the events of one reply.
func (c *consumer) advance(ctx context.Context) (more bool, err error) {
	reply, err := c.nextReply(ctx)
	if err != nil {
		return false, err
	}
	if reply.GetReset_() {
		if len(c.message.Cursor) > 0 && !c.allowReset {
			return false, errorf(ErrInvalidArgument, "the feed cannot continue from the cursor (%s); discard it and all "+
				"keys that it delivered, or handle resets and set AllowReset", reply.GetResetReason())
		}
		// The caller may now discard its keys, so no later poll may continue from the old cursor.
		c.message.Cursor = nil
		c.wasReset = true
		if !c.emit(FeedEvent{Type: FeedReset, Reason: reply.GetResetReason()}) {
			return false, nil
		}
	}
	for _, item := range reply.GetItems() {
		event, err := c.eventOf(ctx, item)
		if err != nil || !c.emit(event) {
			return false, err
		}
	}
	if reply.GetListingDone() && !c.emit(FeedEvent{Type: FeedListingDone}) {
		return false, nil
	}
	// A copy, because the caller may change the one that it gets.
	c.message.Cursor = bytes.Clone(reply.GetCursor())
	lag := time.Duration(reply.GetLagMs()) * time.Millisecond
	return c.emit(FeedEvent{Type: FeedCheckpoint, Cursor: reply.GetCursor(), CaughtUp: !reply.GetMore(), Lag: lag}), nil
}

func (c *consumer) nextReply(ctx context.Context) (reply *pb.ChangesReply, err error) {
	err = c.poll(ctx, func(a attempt, kv pb.KvClient, waitMs uint32) (err *Error) {
		c.message.WaitMs, c.message.TimeoutMs = &waitMs, a.timeoutMs()
		reply, err = unary(a, kv.Changes, c.message)
		return err
	})
	return reply, err
}

func (c *consumer) eventOf(ctx context.Context, item *pb.ScanItem) (FeedEvent, error) {
	key, state, err := c.read(ctx, item)
	if err != nil {
		return FeedEvent{}, err
	}
	entry, err := c.keyspace.newEntry(key, state)
	if err != nil {
		return FeedEvent{}, err
	}
	if !entry.Found() {
		return FeedEvent{Type: FeedRemoved, Key: key}, nil
	}
	return FeedEvent{Type: FeedChanged, Key: key, Entry: entry}, nil
}
