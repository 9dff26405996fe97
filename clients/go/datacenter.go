package merganser

// A node receives requests only once it is known to be in the client's datacenter.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

// maxAddedNodes limits the advertised addresses that a client adds to those that it was given.
const maxAddedNodes = 64

// The values of link.location.
const (
	locationUnknown int32 = iota
	locationLocal
	locationRemote
)

// locate finds a node of the client's datacenter. Only Connect calls it, so it may change the client.
func (c *Client) locate(ctx context.Context) *Error {
	isNamed, maxLinks := c.datacenter != "", len(c.links)+maxAddedNodes
	if !isNamed && len(c.links) == 1 {
		c.links[0].location.Store(locationLocal)
		return nil
	}
	r := c.newRequest(ctx, reading, "")
	// Each round ends the search or rules out one node.
	for {
		// The first address that works decides the datacenter.
		if r.nodes, r.node, r.attempts = c.nodesFrom(0), 0, 0; len(r.nodes) == 0 {
			return errorf(ErrUnavailable, "none of the known addresses leads to datacenter `%s`", c.datacenter)
		}
		var reply *pb.TopologyReply
		if err := r.run(ctx, func(a attempt) (err *Error) {
			reply, err = a.topology()
			return err
		}); err != nil {
			return err
		}
		c.datacenter = cmp.Or(c.datacenter, reply.GetDatacenter())
		advertised := addressesByDatacenter(reply)
		addresses, exists := advertised[c.datacenter]
		if !exists {
			known := strings.Join(slices.Sorted(maps.Keys(advertised)), ", ")
			return errorf(ErrUnknownDatacenter, "datacenter `%s` does not exist; the cluster has: %s", c.datacenter, known)
		}
		for _, address := range addresses {
			isKnown := slices.ContainsFunc(c.links, func(l *link) bool { return l.address == address })
			if isNamed && !isKnown && len(c.links) < maxLinks {
				// A malformed address leaves the others usable.
				_ = c.addLink(address)
			}
		}
		if !isNamed && len(reply.GetOthers()) == 0 {
			for _, link := range c.links {
				link.location.Store(locationLocal)
			}
		}
		if c.recordLocation(r.nodes[r.node], reply) {
			return nil
		}
	}
}

// confirm fails unless the attempt's node is in the client's datacenter, and asks the node if that is unknown.
func (c *Client) confirm(a attempt) *Error {
	if !c.located || a.node.location.Load() == locationLocal {
		return nil
	}
	ctx, cancel := context.WithTimeout(a.ctx, c.attemptTimeout)
	defer cancel()
	reply, err := attempt{ctx: ctx, node: a.node}.topology()
	if err == nil && !c.recordLocation(a.node, reply) {
		return errorf(ErrUnavailable, "the node is not in datacenter `%s`", c.datacenter)
	}
	return err
}

// confirmSoon asks a node for its datacenter in the background, so that no request waits for a distant one.
func (c *Client) confirmSoon(node *link) {
	if !c.located || node.confirming.Swap(true) {
		return
	}
	go func() {
		defer node.confirming.Store(false)
		r := &request{client: c, deadline: time.Now().Add(c.attemptTimeout), attemptTimeout: c.attemptTimeout, nodes: []*link{node}}
		if r.try(context.Background(), func(attempt) *Error { return nil }) != nil {
			node.failedAt.Store(new(time.Now()))
		}
	}()
}

// recordLocation notes where a node is, and reports whether that is the client's datacenter.
func (c *Client) recordLocation(node *link, reply *pb.TopologyReply) bool {
	if reply.GetDatacenter() != c.datacenter {
		node.location.CompareAndSwap(locationUnknown, locationRemote)
		return false
	}
	node.location.Store(locationLocal)
	return true
}

// topology returns the node's first topology. It precedes the request itself, so its failure has no effect.
func (a attempt) topology() (*pb.TopologyReply, *Error) {
	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()
	stream, err := pb.NewClusterClient(a.node.conn).Topology(ctx, &pb.TopologyRequest{})
	if err != nil {
		return nil, fromStatus(err, false)
	}
	reply, err := stream.Recv()
	if err != nil {
		failure := fromStatus(err, true)
		if failure.unknownEffect {
			failure.Code, failure.unknownEffect = ErrUnavailable, false
		}
		return nil, failure
	}
	return reply, nil
}

func addressesByDatacenter(reply *pb.TopologyReply) map[string][]string {
	var own []string
	for _, node := range reply.GetNodes() {
		own = append(own, node.GetClientAddress())
	}
	addresses := map[string][]string{reply.GetDatacenter(): own}
	for _, other := range reply.GetOthers() {
		addresses[other.GetName()] = other.GetClientAddresses()
	}
	return addresses
}
