package main

import (
	"context"

	"merganser.example/merganser"
)

// changes follows the feed until it has caught up or has passed the given number of checkpoints.
func changes(ctx context.Context, keys *merganser.Keyspace, c *command) (events []object, err error) {
	feed := merganser.Feed{
		Cursor: []byte(c.Cursor), AllowReset: c.AllowReset, Segment: c.Segment, Segments: c.Segments, PageLimit: c.PageLimit,
		FromNow: c.FromNow,
	}
	checkpoints := 0
	for event, err := range keys.Changes(ctx, feed) {
		if err != nil {
			return nil, err
		}
		key, sort := merganser.SplitKey(event.Key)
		shown := object{"type": event.Type}
		events = append(events, shown)
		switch event.Type {
		case merganser.FeedReset:
			shown["reason"] = event.Reason
		case merganser.FeedChanged:
			shown["key"], shown["sort_key"], shown["values"] = blob(key), blob(sort), valuesOf(event.Entry)
		case merganser.FeedRemoved:
			shown["key"], shown["sort_key"] = blob(key), blob(sort)
		case merganser.FeedInterrupted:
			shown["error"] = codeOf(event.Err)
		case merganser.FeedCheckpoint:
			shown["cursor"], shown["caught_up"], shown["lag_ms"] = blob(event.Cursor), event.CaughtUp, event.Lag.Milliseconds()
			checkpoints++
			if checkpoints == c.Checkpoints || c.Checkpoints == 0 && event.CaughtUp {
				return events, nil
			}
		}
	}
	return events, nil
}
