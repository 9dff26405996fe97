package merganser

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

// pollWait is how long a node may hold a poll while nothing changes.
const pollWait = time.Minute

// poller sends the polls of one watch or feed. It finds a node with a poll that returns at once, and which is
// retried like any read. It then makes long polls at that node until one fails. A poll also fails if its node hangs.
type poller struct {
	keyspace *Keyspace
	place    string // the key that selects the first node to try
	node     *link  // the node of the last poll, if that succeeded
	started  bool
}

// poll calls send until one node has replied. The node of the previous reply may wait for a change.
func (p *poller) poll(ctx context.Context, send func(a attempt, kv pb.KvClient, waitMs uint32) *Error) error {
	c, wait := p.keyspace.client, pollWait
	try := func(a attempt) *Error {
		conn, err := a.node.polls.acquire()
		if err != nil {
			return err
		}
		defer a.node.polls.release(conn)
		a.replyBy, p.node = a.replyBy.Add(-wait), a.node
		return send(a, pb.NewKvClient(conn), uint32(wait.Milliseconds()))
	}
	if p.node != nil {
		limit := wait + c.attemptTimeout
		long := &request{client: c, deadline: time.Now().Add(limit), attemptTimeout: limit, nodes: []*link{p.node}, isLongPoll: true}
		// The deadline of ctx only cancels the poll. If the node knew it, it would end ever shorter polls before it.
		pollCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		if long.try(pollCtx, try) == nil {
			return nil
		}
	}
	// The pollers of a failed node should not all move at once.
	if p.started && !sleep(ctx, 100*time.Millisecond+rand.N(400*time.Millisecond)) {
		return wrap(ErrUnavailable, ctx.Err())
	}
	wait = 0
	if err := c.newRequest(ctx, reading, p.place).run(ctx, try); err != nil {
		return err
	}
	p.started = true
	return nil
}

// survives leaves the current node, and reports whether to go on. A permanent error, a failure to start, and the
// end of ctx or of the client are final.
func (p *poller) survives(ctx context.Context, err error) bool {
	p.node = nil
	typed, ok := errors.AsType[*Error](err)
	return ok && typed.isRetryable() && p.started && ctx.Err() == nil && !p.keyspace.client.closed.Load()
}

// read returns the key and state of an item, with a get if the state did not fit into the reply.
func (p *poller) read(ctx context.Context, item *pb.ScanItem) (string, *pb.GetReply, error) {
	k, key := p.keyspace, Key(string(item.GetKey()), string(item.GetSortKey()))
	if reply := item.GetReply(); reply != nil {
		return key, reply, nil
	}
	g := k.newGet(key, pb.Want_WANT_RESOLVED)
	g.message.Session = nil
	// Without the item's context, the get could miss a write that only the polled node has yet.
	if len(item.GetContext()) > 0 {
		g.message.AtLeast = [][]byte{item.GetContext()}
	}
	if err := k.client.newRequest(ctx, reading, key).run(ctx, g.send); err != nil {
		return "", nil, err
	}
	g.reply.Acks = nil
	return key, g.reply, nil
}
