package merganser

import "encoding/hex"

// Revision is the fencing token of a write to an atomic keyspace, as 32 hexadecimal digits. A later write of the key
// has a greater one, even after a delete, so compare them with <. It is empty in other keyspaces.
type Revision string

// RevisionOf returns the revision of a write.
func RevisionOf(written *Written) Revision { return toRevision(written.GetRevision()) }

func toRevision(wire []byte) Revision { return Revision(hex.EncodeToString(wire)) }
