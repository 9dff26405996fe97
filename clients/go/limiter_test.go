package merganser

import (
	"context"
	"testing"
	"time"
)

func TestALargeRequestTakesSeveralSlots(t *testing.T) {
	l := newLimiter(4)
	large, _ := l.enter(t.Context(), time.Minute, weight{bytes: 1 << 20})
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.enter(cancelled, time.Minute, weight{}); err == nil || err.Code != ErrUnavailable {
		t.Fatalf("beside a large request: %v", err)
	}
	l.leave(large, nil)
	if l.free != 4 || l.waiting.Len() != 0 {
		t.Errorf("%d slots are free, and %d requests wait", l.free, l.waiting.Len())
	}
}

func TestAReadWeighsAsMuchAsEarlierReplies(t *testing.T) {
	l := newLimiter(256)
	for range 100 {
		l.replies.record("large", 1_000_000)
		l.replies.record("small", 100)
	}
	for keyspace, slots := range map[string]int{"large": 31, "small": 1, "new": 9} {
		if read, _ := l.claim(weight{replyFrom: keyspace}); read.slots != slots {
			t.Errorf("%s takes %d slots", keyspace, read.slots)
		}
	}
}
