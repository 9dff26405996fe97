package merganser

import (
	"context"
	"testing"
	"time"
)

func TestALargeRequestTakesSeveralSlots(t *testing.T) {
	l := newLimiter(4)
	large, _ := l.enter(t.Context(), time.Minute, 1<<20)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.enter(cancelled, time.Minute, 0); err == nil || err.Code != ErrUnavailable {
		t.Fatalf("beside a large request: %v", err)
	}
	l.leave(large, nil)
	if l.free != 4 || l.waiting.Len() != 0 {
		t.Errorf("%d slots are free, and %d requests wait", l.free, l.waiting.Len())
	}
}
