package merganser

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

func TestAnAbandonedAttemptSendsNoWrite(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	a := attempt{ctx: ctx, node: &link{}, monitor: &monitor{leaveAt: time.Now()}}
	a.node.clock.Store(&clockReading{moment: &pb.Moment{}, arrived: time.Now(), heedsStoreBy: true})
	a.monitor.leave(cancel)
	if until, err := a.until(true, false); err == nil || err.unknownEffect {
		t.Errorf("got %v, %v", until, err)
	}
}

func TestACancelledCheckReportsNoMissingKey(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	g := (&fakeNode{}).connect(t).newGet("ada", pb.Want_WANT_RESOLVED)
	g.reply = &pb.GetReply{Acks: &pb.Acks{Sloppy: true}}
	if _, err := g.finish(ctx, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestABatchReportsNoUncheckedKeyAsMissing(t *testing.T) {
	keyspace := (&fakeNode{onGet: func() { <-t.Context().Done() }}).connect(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	results := keyspace.BatchGet(ctx, slices.Repeat([]string{"ada"}, 200)...)
	if checked, last := results[63].Err, results[199].Err; checked != nil || !errors.Is(last, context.DeadlineExceeded) {
		t.Errorf("got %v and %v", checked, last)
	}
}
