package main

import (
	"context"
	"iter"

	"merganser.example/merganser"
)

// watch replaces the driver's watch.
func (d *driver) watch(events iter.Seq2[merganser.Event, error]) {
	if d.stopWatch != nil {
		d.stopWatch()
	}
	d.nextEvent, d.stopWatch = iter.Pull2(events)
}

func (d *driver) events() (events []object, err error) {
	for {
		event, err, ok := d.nextEvent()
		if err != nil || !ok {
			return nil, err
		}
		_, sort := merganser.SplitKey(event.Key)
		shown := object{"type": event.Type}
		events = append(events, shown)
		switch event.Type {
		case merganser.EventChanged:
			shown["sort_key"], shown["values"] = blob(sort), valuesOf(event.Entry)
		case merganser.EventRemoved:
			shown["sort_key"] = blob(sort)
		case merganser.EventSynced:
			shown["cursor"] = blob(event.Cursor)
			return events, nil
		case merganser.EventInterrupted:
			shown["error"] = codeOf(event.Err)
			return events, nil
		}
	}
}

// idleWatch runs until the client is closed.
func idleWatch(ctx context.Context, keys *merganser.Keyspace, key string) {
	for range keys.Watch(ctx, key, nil) {
	}
}
