package merganser

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	pb "merganser.example/merganser/merganserv1"
)

func TestPrimaries(t *testing.T) {
	var rows []struct {
		KeyspaceID uint32 `json:"keyspace_id"`
		N          uint32
		Nodes      json.RawMessage
		Primaries  []string
	}
	if err := json.Unmarshal(must(os.ReadFile("../conformance/rings.json")), &rows); err != nil || len(rows) == 0 {
		t.Fatal(err)
	}
	for _, row := range rows {
		topology := &pb.TopologyReply{}
		if err := protojson.Unmarshal(fmt.Appendf(nil, `{"nodes": %s}`, row.Nodes), topology); err != nil {
			t.Fatal(err)
		}
		topology.Keyspaces = []*pb.TopologyKeyspace{{Name: "k", Id: row.KeyspaceID, N: row.N}}
		ring := newRing(topology, newRing(topology, nil))
		for number, expected := range row.Primaries {
			var names []string
			for _, node := range ring.primaries("k", fmt.Sprint("key-", number)) {
				names = append(names, node.GetName())
			}
			if strings.Join(names, " ") != expected {
				t.Errorf("keyspace %d, key %d: expected %s, got %v", row.KeyspaceID, number, expected, names)
			}
		}
	}
}

func TestAnAbsurdRingIsEmpty(t *testing.T) {
	for _, weight := range []float64{math.NaN(), math.Inf(1), -1, 100_000} {
		nodes := []*pb.TopologyNode{{Name: "a", Weight: weight, Vnodes: 256}}
		topology := &pb.TopologyReply{Nodes: nodes, Keyspaces: []*pb.TopologyKeyspace{{Name: "k", N: 1}}}
		if primaries := newRing(topology, nil).primaries("k", "key"); len(primaries) > 0 {
			t.Errorf("weight %v: %v", weight, primaries)
		}
	}
}
