package merganser

import "encoding/hex"

// Revision is the fencing token of a write to an atomic keyspace, as 32 hexadecimal digits. A later write of the key
// has a greater one, even after a delete, so compare them with <. It is empty in other keyspaces.
type Revision string

// FencingToken returns the revision of a write, or fails with [ErrInvalidArgument] if its keyspace is not atomic.
func FencingToken(written *Written) (Revision, error) {
	if len(written.GetRevision()) == 0 {
		return "", errorf(ErrInvalidArgument, "only a write to an atomic keyspace has a fencing token")
	}
	return RevisionOf(written), nil
}

// RevisionOf returns the revision of a write. Prefer [FencingToken], because two empty revisions compare as equal.
func RevisionOf(written *Written) Revision { return toRevision(written.GetRevision()) }

func toRevision(wire []byte) Revision { return Revision(hex.EncodeToString(wire)) }
