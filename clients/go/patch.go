package merganser

import (
	"context"

	pb "merganser.example/merganser/merganserv1"
)

// Patch applies a JSON Patch (RFC 6902) in a keyspace that merges at write. It fails with [ErrInvalidValue] if the
// patch does not fit the document. The document keeps its expiry, unless the handle sets one.
//
// With the zero [Basis], it edits the current document. With Replacing(entry.Context).WithBase(entry.Base()), it
// edits the document of that entry, and the result is merged like a put. Use that if the patch has array indexes,
// which other writes may shift. [IfUnchanged] makes it conditional.
//
// The result's context covers no version, so read the key before a put.
func (k *Keyspace) Patch(ctx context.Context, key string, patch []byte, basis Basis) (*Written, error) {
	return k.newPatch(key, patch, pb.PatchRequest_FORMAT_JSON_PATCH, basis).run(ctx)
}

// MergePatch is like [Keyspace.Patch], with a JSON Merge Patch (RFC 7396). It creates a missing document.
func (k *Keyspace) MergePatch(ctx context.Context, key string, patch []byte, basis Basis) (*Written, error) {
	return k.newPatch(key, patch, pb.PatchRequest_FORMAT_MERGE_PATCH, basis).run(ctx)
}

func (k *Keyspace) newPatch(key string, patch []byte, format pb.PatchRequest_Format, basis Basis) *write {
	// The reply's context does not replace that of the basis in a session.
	w := k.newWrite(key, patch, Basis{})
	if basis.absent {
		w.invalid = errorf(ErrContextRequired, "a conditional patch needs the context of a document")
	}
	var session *pb.Session
	if len(basis.context) == 0 && len(basis.unchangedSince) == 0 {
		session = k.session.known(keyName{k.name, key})
	}
	// A patch with a chosen id may repeat one that came before these writes.
	if k.requestID == nil {
		w.replaced = session.GetContexts()
	}
	w.message = &pb.PatchRequest{
		Keyspace: k.name, Key: []byte(key), Patch: patch, Format: format, RequestId: w.id, Write: k.quorum(k.write),
		Context: basis.context, IfUnchangedSince: basis.unchangedSince, Base: basis.base, TtlMs: k.ttlMs,
		MayBeRetry: k.requestID != nil, Session: session,
	}
	return w
}
