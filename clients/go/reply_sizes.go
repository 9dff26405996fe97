package merganser

import "sync"

const (
	// The estimate before the first reply. It is high, so that a first burst of large values starts slowly.
	firstReplyBytes = 256 << 10
	// Each reply moves the estimate by one such part of the difference.
	replyParts        = 8
	maxReplyKeyspaces = 1024
)

// replySizes estimates the size of a read's reply from earlier ones of its keyspace, so that the limiter can weigh it.
type replySizes struct {
	mutex     sync.Mutex
	estimates map[string]int
}

func (r *replySizes) estimate(keyspace string) int {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if estimate, ok := r.estimates[keyspace]; ok {
		return estimate
	}
	return firstReplyBytes
}

func (r *replySizes) record(keyspace string, size int) {
	// A reply that is recorded in between is lost, which does no harm.
	estimate := r.estimate(keyspace)
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.estimates == nil || len(r.estimates) > maxReplyKeyspaces {
		r.estimates = map[string]int{}
	}
	r.estimates[keyspace] = (estimate*(replyParts-1) + size) / replyParts
}
