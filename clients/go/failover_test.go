package merganser

import (
	"context"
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
