package merganser

// This file finds the primaries of a key; see "Client-side routing" in docs/reference/api.md. It does no I/O.

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"sort"

	"lukechampine.com/blake3"

	pb "merganser.example/merganser/merganserv1"
)

const (
	// A ring with more tokens would take too long to compute, and is treated as empty.
	maxRingTokens = 1 << 17
	// All keys whose tokens differ only in this many low bits have the same primaries.
	slotShift = 48
)

// ring is the placement in one topology.
type ring struct {
	nodes          []*pb.TopologyNode
	points         []point
	holders, zones int
	keyspaces      map[string]*pb.TopologyKeyspace
}

// point is a token, with the id and the index of its node.
type point struct {
	token, id uint64
	node      int
}

// newRing reuses the points of previous, which may be nil, if they are the same.
func newRing(topology *pb.TopologyReply, previous *ring) *ring {
	r := &ring{nodes: topology.GetNodes(), keyspaces: map[string]*pb.TopologyKeyspace{}}
	for _, keyspace := range topology.GetKeyspaces() {
		r.keyspaces[keyspace.GetName()] = keyspace
	}
	zones := map[string]bool{}
	for _, node := range r.nodes {
		if tokenCount(node) > 0 {
			r.holders++
			zones[node.GetZone()] = true
		}
	}
	r.zones = len(zones)
	if previous != nil && slices.EqualFunc(previous.nodes, r.nodes, haveSameTokens) {
		r.points = previous.points
	} else {
		r.points = pointsOf(r.nodes)
	}
	return r
}

// primaries returns the primaries of a partition key, in preference order.
func (r *ring) primaries(keyspace, partition string) []*pb.TopologyNode {
	known := r.keyspaces[keyspace]
	if known == nil {
		return nil
	}
	salted := append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(partition)), known.GetId()), partition...)
	token := ringHash(salted) >> slotShift << slotShift
	start := sort.Search(len(r.points), func(i int) bool { return r.points[i].token >= token })
	copies := int(min(known.GetN(), uint32(r.holders)))
	var firstOfZone, others []*pb.TopologyNode
	for step := range r.points {
		if len(firstOfZone) >= min(copies, r.zones) && len(firstOfZone)+len(others) >= copies {
			break
		}
		node := r.nodes[r.points[(start+step)%len(r.points)].node]
		if !slices.ContainsFunc(firstOfZone, func(first *pb.TopologyNode) bool { return first.GetZone() == node.GetZone() }) {
			firstOfZone = append(firstOfZone, node)
		} else if !slices.Contains(firstOfZone, node) && !slices.Contains(others, node) {
			others = append(others, node)
		}
	}
	walk := append(firstOfZone, others...)
	return walk[:min(copies, len(walk))]
}

func ringHash(data []byte) uint64 {
	sum := blake3.Sum256(data)
	return binary.BigEndian.Uint64(sum[:])
}

func tokenCount(node *pb.TopologyNode) float64 {
	if node.GetWeight() > 0 {
		return max(math.Round(node.GetWeight()*float64(node.GetVnodes())), 1)
	}
	return 0
}

func haveSameTokens(a, b *pb.TopologyNode) bool {
	return a.GetName() == b.GetName() && seedOf(a) == seedOf(b) && a.GetWeight() == b.GetWeight() && a.GetVnodes() == b.GetVnodes()
}

func seedOf(node *pb.TopologyNode) uint64 {
	if node.Seed != nil {
		return node.GetSeed()
	}
	return ringHash([]byte(node.GetName()))
}

func pointsOf(nodes []*pb.TopologyNode) (points []point) {
	var work float64
	for _, node := range nodes {
		work += max(tokenCount(node), float64(node.GetVnodes()))
	}
	if math.IsNaN(work) || work > maxRingTokens {
		return nil
	}
	for index, node := range nodes {
		id, parts := ringHash([]byte(node.GetName())), max(node.GetVnodes(), 1)
		order := make([]uint32, parts)
		for part := range parts {
			order[part] = part
		}
		slices.SortFunc(order, func(a, b uint32) int { return cmp.Compare(bits.Reverse32(a), bits.Reverse32(b)) })
		width := math.MaxUint64 / uint64(parts)
		prefix := binary.BigEndian.AppendUint64([]byte("merganser vnode"), seedOf(node))
		for number := range uint32(tokenCount(node)) {
			part := order[number%parts]
			place, _ := bits.Mul64(ringHash(binary.BigEndian.AppendUint32(prefix, number-number%parts+part)), width)
			points = append(points, point{uint64(part)*width + place, id, index})
		}
	}
	slices.SortFunc(points, func(a, b point) int { return cmp.Or(cmp.Compare(a.token, b.token), cmp.Compare(a.id, b.id)) })
	return points
}
