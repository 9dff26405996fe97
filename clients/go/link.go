package merganser

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	pb "merganser.example/merganser/merganserv1"
)

const (
	// failingFor is how long a node is tried last after it has failed.
	failingFor = 5 * time.Second
	// clockFreshFor is how long a reading of a node's clock is used. Clocks drift apart by a few
	// milliseconds at most in this time.
	clockFreshFor = 30 * time.Second
)

// link is the connection to one node, with its recent health and its clock.
type link struct {
	address    string
	conn       *grpc.ClientConn
	kv         pb.KvClient
	polls      *pollConns
	pipeline   *pipeline // nil if requests are not pipelined
	health     health
	failedAt   atomic.Pointer[time.Time]
	location   atomic.Int32 // locationUnknown, locationLocal or locationRemote
	confirming atomic.Bool  // whether the node is being asked for its datacenter in the background
	clock      atomic.Pointer[clockReading]
	asking     chan struct{} // full during a call of Now, so that concurrent writes share it
}

// clockReading is a reading of a node's monotonic clock, and the local time at which it arrived.
type clockReading struct {
	moment                     *pb.Moment
	arrived                    time.Time
	heedsStoreBy               bool
	cancelsDuplicateOperations bool
}

func newLink(address string, dial func() (*grpc.ClientConn, error)) (*link, error) {
	conn, err := dial()
	if err != nil {
		return nil, err
	}
	polls := &pollConns{dial: dial, polls: map[*grpc.ClientConn]int{}}
	return &link{address: address, conn: conn, kv: pb.NewKvClient(conn), polls: polls, asking: make(chan struct{}, 1)}, nil
}

func (l *link) isFailing() bool {
	at := l.failedAt.Load()
	return l.health.isHung() || at != nil && time.Since(*at) < failingFor
}

// cancelsDuplicates reports whether the node has said that attempts of w at several nodes count once.
func (l *link) cancelsDuplicates(w *write) bool {
	_, isOperation := w.message.(*pb.ApplyRequest)
	reading := l.clock.Load()
	return reading != nil && (!isOperation || reading.cancelsDuplicateOperations)
}

// record notes the result of an attempt.
func (l *link) record(err *Error) {
	switch {
	case err == nil:
		l.failedAt.Store(nil)
	case err.Code == ErrUnavailable, err.Code == ErrNotServing, err.Code == ErrNotEnoughReplicas:
		l.failedAt.Store(new(time.Now()))
	}
}

// until returns the attempt's deadline on the node's clock, erring on the early side. The node refuses a
// write that arrives later, so an attempt that was abandoned cannot be applied after its retry.
// If the write may fail over, it also gets an earlier deadline for being stored.
func (a attempt) until(mayFailOver, isOperation bool) (*pb.Moment, *Error) {
	reading := a.node.clock.Load()
	if !reading.isFresh() {
		var err *Error
		if reading, err = a.sharedClock(); err != nil {
			return nil, err
		}
	}
	if !reading.heedsStoreBy {
		a.node.clock.Store(nil)
		return nil, errorf(ErrUnavailable, "the node is too old for this client; upgrade the cluster first")
	}
	until := &pb.Moment{Session: reading.moment.GetSession(), RunningMs: reading.uptimeAt(a.replyBy)}
	if isOperation && !reading.cancelsDuplicateOperations {
		mayFailOver = false
	}
	if storeBy, ok := a.monitor.storeBy(mayFailOver); ok {
		until.StoreByMs = reading.uptimeAt(storeBy)
	}
	// If the monitor has just left, the write has no early deadline, and gRPC might send it despite the cancellation.
	if a.ctx.Err() != nil {
		return nil, errorf(ErrUnavailable, "no response: %v", context.Cause(a.ctx))
	}
	return until, nil
}

func (r *clockReading) uptimeAt(at time.Time) uint64 {
	return r.moment.GetRunningMs() + uint64(max(at.Sub(r.arrived).Milliseconds(), 0))
}

func (r *clockReading) isFresh() bool { return r != nil && time.Since(r.arrived) < clockFreshFor }

// sharedClock reads the node's clock, unless a concurrent call does so first.
func (a attempt) sharedClock() (*clockReading, *Error) {
	select {
	case a.node.asking <- struct{}{}:
		defer func() { <-a.node.asking }()
	case <-a.ctx.Done():
		return nil, errorf(ErrUnavailable, "no response: %v", context.Cause(a.ctx))
	}
	if reading := a.node.clock.Load(); reading.isFresh() {
		return reading, nil
	}
	return a.readClock()
}

// readClock calls Now. It precedes the request itself, so its failure has no effect.
func (a attempt) readClock() (*clockReading, *Error) {
	reply, err := unary(a, a.node.kv.Now, &pb.NowRequest{})
	if err == nil && reply.GetMoment() == nil {
		err = protocolError("the reply to Now has no time")
	}
	if err != nil {
		if err.unknownEffect {
			err.Code, err.unknownEffect = ErrUnavailable, false
		}
		return nil, err
	}
	reading := &clockReading{reply.GetMoment(), time.Now(), reply.GetHeedsStoreBy(), reply.GetCancelsDuplicateOperations()}
	a.node.clock.Store(reading)
	return reading, nil
}
