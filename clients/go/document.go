package merganser

import (
	"context"
	"errors"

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
// A node applies only what edit has changed in the encoding of T. The rest stays as it is stored, with the fields that T
// lacks, nulls, and the digits that a float cannot hold. If it is unclear where such data belongs after the edit, the
// update fails with [ErrInvalidValue] and writes nothing. Then add the missing fields to T, use json.Number or
// json.RawMessage, or call [Keyspace.Patch].
func (d Document[T]) Update(ctx context.Context, edit func(*T) error) error {
	written, err := d.keyspace.update(ctx, d.key, "application/json", func(entry *Entry) (updateRound, error) {
		if _, err := entry.Value(); errors.Is(err, ErrUnresolved) {
			if d.onConflict == nil {
				return updateRound{}, err
			}
			value, err := d.rewrite(ctx, entry.Values(), *d.onConflict)
			return updateRound{value: value, isResolution: true}, err
		}
		value, err := d.rewrite(ctx, entry.Values(), func(documents []T) (document T, err error) {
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
