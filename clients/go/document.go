package merganser

import (
	"context"
	"errors"
	"reflect"
	"strings"

	pb "merganser.example/merganser/merganserv1"
)

// WriteMerge tells how a write was merged with others, and what that discarded.
type WriteMerge = pb.WriteMerge

// Document is a JSON value of type T in a keyspace with the policy json-merge, which merges concurrent edits.
type Document[T any] struct {
	keyspace *Keyspace
	key      string
	// These are pointers so that documents are comparable.
	onConflict *func([]T) (T, error)
	onMerge    *func(*WriteMerge)
}

// DocumentAt returns the document at key.
func DocumentAt[T any](keyspace *Keyspace, key string) Document[T] {
	return Document[T]{keyspace: keyspace, key: key}
}

// OnConflict returns a document whose updates pass siblings that the plugin could not merge to resolve. They store
// its result, and then edit that. Without it, they fail with [ErrUnresolved]. Fields that T lacks are kept, each from
// a sibling in which its object equals the result, or else from the first sibling that has it.
func (d Document[T]) OnConflict(resolve func(siblings []T) (T, error)) Document[T] {
	d.onConflict = &resolve
	return d
}

// OnMerge returns a document whose updates call report if they were merged with concurrent writes.
func (d Document[T]) OnMerge(report func(*WriteMerge)) Document[T] {
	d.onMerge = &report
	return d
}

// Get returns the document. It fails like [Entry.Value] if the key is missing or has unmerged siblings.
func (d Document[T]) Get(ctx context.Context) (document T, err error) {
	entry, err := d.keyspace.Get(ctx, d.key)
	if err != nil {
		return document, err
	}
	value, err := entry.Value()
	if err == nil {
		err = decodeJSON(value, &document)
	}
	return document, err
}

// Update reads the document (the zero T if it is missing), lets edit change it, and writes it back. See
// [Keyspace.Update] for when edit runs again, for its errors, and for the expiry and the content type.
//
// Only what edit has changed in the encoding of T is written. The rest stays as it is stored, with the fields that T
// lacks, the digits that a float cannot hold, nulls, and the values that a decoder replaces. An element of an array is
// recognized by being unchanged, by its field "id", "key" or "name", or else by its position. If edit may have moved or
// copied such data, or if it is unclear which element has it, the update fails with [ErrInvalidValue] and writes
// nothing. Then add the missing fields to T, use json.Number or json.RawMessage, or call [Keyspace.Patch].
func (d Document[T]) Update(ctx context.Context, edit func(*T) error) error {
	written, err := d.keyspace.update(ctx, d.key, "application/json", func(entry *Entry) (updateRound, error) {
		if _, err := entry.Value(); errors.Is(err, ErrUnresolved) {
			if d.onConflict == nil {
				return updateRound{}, err
			}
			value, err := rewrite(entry.Values(), *d.onConflict)
			return updateRound{value: value, isResolution: true}, err
		}
		value, err := rewrite(entry.Values(), func(documents []T) (document T, err error) {
			if len(documents) > 0 {
				document = documents[0]
			}
			err = edit(&document)
			return document, err
		})
		return updateRound{value: value}, err
	})
	if d.onMerge != nil && written.GetMerge() != nil {
		(*d.onMerge)(written.GetMerge())
	}
	return err
}

// rewrite decodes the stored values, and applies to them what change makes of them.
func rewrite[T any](stored [][]byte, change func([]T) (T, error)) ([]byte, error) {
	documents, siblings := make([]T, len(stored)), make([]sibling, len(stored))
	for i, value := range stored {
		if err := decodeJSON(value, &documents[i]); err != nil {
			return nil, err
		}
		before, err := encodeJSON(&documents[i])
		if err != nil {
			return nil, err
		}
		siblings[i] = sibling{strings.TrimPrefix(string(value), "\ufeff"), string(before)}
	}
	document, err := change(documents)
	if err != nil {
		return nil, err
	}
	after, err := encodeJSON(&document)
	if err != nil {
		return nil, err
	}
	result, err := applyDifference(reflect.TypeFor[T](), siblings, string(after))
	return []byte(result), err
}
