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
	keyspace := (&fakeNode{onGet: func(string) { <-t.Context().Done() }}).connect(t)
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	for i, result := range keyspace.BatchGet(ctx, slices.Repeat([]string{"ada"}, 200)...) {
		if !errors.Is(result.Err, ErrUnavailable) {
			t.Fatalf("key %d: got %v", i, result.Err)
		}
	}
}

func TestChecksDoNotWaitForRetries(t *testing.T) {
	checked, markChecked := context.WithCancel(t.Context())
	defer markChecked()
	keyspace := (&fakeNode{onGet: func(key string) {
		if key == "ada" {
			markChecked()
		}
		<-checked.Done()
	}}).connect(t)
	results := keyspace.BatchGet(t.Context(), "retried", "ada", "")
	if results[0].Err != nil || results[1].Err != nil || results[2].Err == nil {
		t.Errorf("got %v", results)
	}
}
