package merganser

// While an attempt has no reply, its node is probed with Now. A node that answers is only slow, and keeps the
// attempt. docs/decisions/retries.md gives the reasons.

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"

	pb "merganser.example/merganser/merganserv1"
)

const (
	// probePeriod is the time between probes while a reply is due.
	probePeriod = 200 * time.Millisecond
	// slowProbePeriod is the time between probes during a long poll, and while the node hangs.
	slowProbePeriod = time.Second
	// minFailover is the least time for which an attempt stays at its node.
	minFailover = 600 * time.Millisecond
	// probeDelay is how much sooner a probe times out than an attempt may leave, because it begins later.
	probeDelay = 250 * time.Millisecond
	// clockDrift is more than two clocks drift apart while a reading is fresh.
	clockDrift = 50 * time.Millisecond
	// slowestFor is how long a slow reply makes later attempts wait longer.
	slowestFor = 10 * time.Second
)

// health is the recent behavior of one node.
type health struct {
	kv      pb.KvClient
	headers []string
	hung    atomic.Bool

	mutex     sync.Mutex
	probing   chan struct{} // closed when the running probe ends; nil if there is none
	probedAt  time.Time
	replies   uint64
	slowest   time.Duration // the longest recent attempt that succeeded
	slowestAt time.Time
}

// isHung reports whether the last probe has failed. If so, it repeats the probe from time to time.
func (h *health) isHung() bool {
	if !h.hung.Load() {
		return false
	}
	h.probeEvery(slowProbePeriod)
	return true
}

func (h *health) failoverAfter() time.Duration {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if time.Since(h.slowestAt) >= slowestFor {
		return minFailover
	}
	return max(minFailover, 2*h.slowest)
}

func (h *health) recordReply(began time.Time) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.replies++
	if now := time.Now(); now.Sub(began) >= h.slowest || now.Sub(h.slowestAt) >= slowestFor {
		h.slowest, h.slowestAt = now.Sub(began), now
	}
}

// probeEvery starts a probe, unless one is running or began less than period ago. It returns h.probing.
func (h *health) probeEvery(period time.Duration) <-chan struct{} {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.probing == nil && time.Since(h.probedAt) >= period {
		h.probing, h.probedAt = make(chan struct{}), time.Now()
		go h.probe(h.replies)
	}
	return h.probing
}

func (h *health) probe(repliesBefore uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), h.failoverAfter()-probeDelay)
	defer cancel()
	reply, err := unary(attempt{ctx: metadata.AppendToOutgoingContext(ctx, h.headers...)}, h.kv.Now, &pb.NowRequest{})
	h.mutex.Lock()
	defer h.mutex.Unlock()
	// On a busy connection, the probe may only be queued behind other requests.
	isSilent := err != nil && err.Code == ErrUnavailable && h.replies == repliesBefore
	h.hung.Store(isSilent || reply.GetDiskStalled())
	close(h.probing)
	h.probing = nil
}

// monitor cancels one attempt if its node hangs.
type monitor struct {
	timer   *time.Timer
	mutex   sync.Mutex
	leaveAt time.Time // zero if the attempt must stay
	hasLeft bool
}

// monitor probes the node until ctx, which belongs to an attempt, has ended.
func (h *health) monitor(ctx context.Context, cancel func(), isLongPoll, mayLeave bool) *monitor {
	m, period := &monitor{}, probePeriod
	if isLongPoll {
		period = slowProbePeriod
	}
	if mayLeave && (isLongPoll || !h.isHung()) {
		m.leaveAt = time.Now().Add(h.failoverAfter())
	}
	leaveAt := m.leaveAt
	m.timer = time.AfterFunc(period, func() {
		for ctx.Err() == nil {
			if h.hung.Load() && sleep(ctx, time.Until(leaveAt)) && h.hung.Load() {
				m.leave(cancel)
				return
			}
			select {
			case <-h.probeEvery(period):
			case <-time.After(period):
			case <-ctx.Done():
			}
		}
	})
	return m
}

func (m *monitor) leave(cancel func()) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if !m.leaveAt.IsZero() {
		m.hasLeft = true
		cancel()
	}
}

// stop reports whether the monitor has cancelled its attempt.
func (m *monitor) stop() bool {
	if m == nil {
		return false
	}
	m.timer.Stop()
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.hasLeft
}

// storeBy returns the time by which a write that is about to be sent must be stored. Unless the write can be limited
// in this way, the attempt stays at its node.
func (m *monitor) storeBy(canBeLimited bool) (time.Time, bool) {
	if m == nil {
		return time.Time{}, false
	}
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if !canBeLimited || time.Until(m.leaveAt) <= clockDrift {
		m.leaveAt = time.Time{}
	}
	return m.leaveAt.Add(-clockDrift), !m.leaveAt.IsZero()
}
