package merganser

import (
	"slices"
	"sync"

	pb "merganser.example/merganser/merganserv1"
)

const (
	// A client remembers the dots of at least this many keys, and at most twice as many.
	observedKeys = 8192
	// maxObserved is the protocol's limit on the dots of one operation.
	maxObserved = 16
)

type keyName struct{ keyspace, key string }

// observed remembers the dots of operations. Later operations name them, so that a removal takes the client's own
// additions even at a node that has yet to receive them.
type observed struct {
	mutex      sync.Mutex
	young, old map[keyName][]*pb.Dot // the lists are never changed in place
}

func (o *observed) dots(key keyName) []*pb.Dot {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	return o.lookUp(key)
}

func (o *observed) lookUp(key keyName) []*pb.Dot {
	if dots, ok := o.young[key]; ok {
		return dots
	}
	return o.old[key]
}

func (o *observed) record(key keyName, dot *pb.Dot) {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	dots := latestDots(o.lookUp(key), []*pb.Dot{dot})
	if o.young == nil || len(o.young) >= observedKeys {
		o.old, o.young = o.young, map[keyName][]*pb.Dot{}
	}
	o.young[key] = dots
}

// latestDots returns the highest dot of each of the most recent actors.
func latestDots(lists ...[]*pb.Dot) (latest []*pb.Dot) {
	for _, dot := range slices.Concat(lists...) {
		if dot == nil {
			continue
		}
		counter := dot.Counter
		if i := slices.IndexFunc(latest, func(known *pb.Dot) bool { return known.Actor == dot.Actor }); i >= 0 {
			counter = max(counter, latest[i].Counter)
			latest = slices.Delete(latest, i, i+1)
		}
		latest = append(latest, &pb.Dot{Actor: dot.Actor, Counter: counter})
	}
	return latest[max(len(latest)-maxObserved, 0):]
}
