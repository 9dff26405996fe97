package merganser

import (
	"bytes"
	"slices"
	"sync"

	pb "merganser.example/merganser/merganserv1"
)

const (
	// A session remembers at least this many keys, and at most twice as many.
	sessionKeys = 8192
	// maxSessionContexts is the protocol's limit on the contexts of one key.
	maxSessionContexts = 8
)

// session remembers the contexts that later reads and patches must cover, so that a client reads its own writes.
// Contexts are signed and cannot be merged here, so a key has several if no reply has covered the others.
type session struct {
	// Unless includesReads is set, only the keys that were written are remembered.
	includesReads bool

	mutex      sync.Mutex
	young, old map[keyName]*pb.Session // the messages are never changed in place
}

func (s *session) known(key keyName) *pb.Session {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.lookUp(key)
}

func (s *session) lookUp(key keyName) *pb.Session {
	if known, ok := s.young[key]; ok {
		return known
	}
	return s.old[key]
}

// recordWrite adds the context of a reply, which replaces the contexts that its request covered.
func (s *session) recordWrite(key keyName, covered [][]byte, reply *Written) {
	if len(reply.GetContext()) == 0 {
		return
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.replace(key, covered, reply.GetContext(), reply.GetPrimaryCopies())
}

// recordRead is like recordWrite. The context lacks the writes that the node has given up, and may be empty.
func (s *session) recordRead(key keyName, sent *pb.Session, context []byte) {
	if sent == nil && !s.includesReads {
		return
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	known, covered := s.lookUp(key), sent.GetContexts()
	if s.includesReads {
		// Nothing says how many primaries have what a read has found.
		s.replace(key, covered, context, 0)
	} else if slices.ContainsFunc(known.GetContexts(), func(earlier []byte) bool { return contains(covered, earlier) }) {
		s.replace(key, covered, context, known.GetPrimaryCopies())
	}
}

func (s *session) replace(key keyName, covered [][]byte, context []byte, copies uint32) {
	known := s.lookUp(key)
	contexts := slices.DeleteFunc(slices.Clone(known.GetContexts()), func(earlier []byte) bool {
		return bytes.Equal(earlier, context) || contains(covered, earlier)
	})
	if len(contexts) > 0 {
		copies = min(copies, known.GetPrimaryCopies())
	}
	if len(context) > 0 {
		contexts = append(contexts, bytes.Clone(context))
	}
	delete(s.old, key)
	if len(contexts) == 0 {
		delete(s.young, key)
		return
	}
	if s.young == nil || len(s.young) == sessionKeys {
		s.old, s.young = s.young, map[keyName]*pb.Session{}
	}
	s.young[key] = &pb.Session{Contexts: contexts[max(len(contexts)-maxSessionContexts, 0):], PrimaryCopies: copies}
}

func contains(contexts [][]byte, context []byte) bool {
	return slices.ContainsFunc(contexts, func(other []byte) bool { return bytes.Equal(context, other) })
}
