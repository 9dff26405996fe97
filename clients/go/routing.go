package merganser

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

// The ring is fetched after this many requests and this much time, so a short or idle program never pays for it.
const (
	refreshAfterRequests = 100
	refreshAfter         = 5 * time.Second
)

// router holds the ring, and knows when to fetch it again.
type router struct {
	ring      atomic.Pointer[ring]
	requests  atomic.Int64
	fetchedAt atomic.Pointer[time.Time]
}

// newRequest begins a request that tries the healthy primaries of its key first.
func (k *Keyspace) newRequest(ctx context.Context, mode mode, key string) *request {
	c := k.client
	r := c.newRequest(ctx, mode, key)
	if len(r.nodes) < 2 || c.ignoresTopology {
		return r
	}
	if c.router.isDue() {
		go c.fetchRing(r.nodes[0])
	}
	ring := c.router.ring.Load()
	if ring == nil {
		return r
	}
	partition, _ := SplitKey(key)
	for _, primary := range slices.Backward(ring.primaries(k.name, partition)) {
		at := slices.IndexFunc(r.nodes, func(l *link) bool { return l.address == primary.GetClientAddress() })
		if at < 0 || !primary.GetUp() {
			continue
		}
		if node := r.nodes[at]; !node.isFailing() && node.location.Load() == locationLocal {
			copy(r.nodes[1:], r.nodes[:at])
			r.nodes[0] = node
		}
	}
	return r
}

// isDue counts a request, and reports to one of them that it is time to fetch the ring.
func (r *router) isDue() bool {
	if r.requests.Add(1) < refreshAfterRequests {
		return false
	}
	at := r.fetchedAt.Load()
	if at != nil && time.Since(*at) < refreshAfter || !r.fetchedAt.CompareAndSwap(at, new(time.Now())) {
		return false
	}
	r.requests.Store(0)
	return true
}

func (c *Client) fetchRing(source *link) {
	var topology *pb.TopologyReply
	r := &request{client: c, deadline: time.Now().Add(c.attemptTimeout), attemptTimeout: c.attemptTimeout, nodes: []*link{source}}
	if r.try(context.Background(), func(a attempt) (err *Error) {
		topology, err = a.topology()
		return err
	}) != nil {
		return
	}
	// If the node has another address here than it advertises, the others may be unreachable.
	var fetched *ring
	if slices.ContainsFunc(topology.GetNodes(), func(node *pb.TopologyNode) bool { return node.GetClientAddress() == source.address }) {
		fetched = newRing(topology, c.router.ring.Load())
	}
	c.router.ring.Store(fetched)
}
