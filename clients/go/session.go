package merganser

import (
	"bytes"
	"slices"
	"sync"
)

const (
	// A session remembers at least this many keys, and at most twice as many.
	sessionKeys = 8192
	// maxAtLeast is the protocol's limit on the contexts that a read must cover.
	maxAtLeast = 8
)

// session tracks, for each key, the contexts that later reads must cover. Contexts are signed and cannot be
// merged here, so a key has several if its requests ran concurrently. A nil session tracks nothing.
type session struct {
	mutex      sync.Mutex
	young, old map[string][][]byte // the lists are never changed in place
}

func (s *session) known(key string) [][]byte {
	if s == nil {
		return nil
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.lookUp(key)
}

func (s *session) lookUp(key string) [][]byte {
	if known, ok := s.young[key]; ok {
		return known
	}
	return s.old[key]
}

// record adds the context of a reply, which replaces the contexts that its request covered.
func (s *session) record(key string, context []byte, covered ...[]byte) {
	if s == nil || len(context) == 0 {
		return
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	known := slices.DeleteFunc(slices.Clone(s.lookUp(key)), func(known []byte) bool {
		return bytes.Equal(known, context) || contains(covered, known)
	})
	if len(known) == maxAtLeast {
		known = known[1:]
	}
	if len(s.young) == sessionKeys {
		s.old, s.young = s.young, map[string][][]byte{}
	}
	s.young[key] = append(known, bytes.Clone(context))
}

// recordRead is like record, but fails if the node ignored the contexts that the read had to cover.
func (s *session) recordRead(key string, context []byte, atLeast [][]byte, heeded bool) *Error {
	if len(atLeast) > 0 && !heeded {
		return protocolError("the node runs an earlier release that does not support sessions")
	}
	s.record(key, context, atLeast...)
	return nil
}

// recordFailure forgets all keys if err refuses contexts that include a known one. What invalidates one context,
// such as truncating the keyspace, invalidates those of all keys.
func (s *session) recordFailure(key string, err *Error, sent ...[]byte) {
	if s == nil || err.Code != ErrInvalidContext {
		return
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if slices.ContainsFunc(s.lookUp(key), func(known []byte) bool { return contains(sent, known) }) {
		s.young, s.old = map[string][][]byte{}, nil
	}
}

func contains(contexts [][]byte, context []byte) bool {
	return slices.ContainsFunc(contexts, func(other []byte) bool { return bytes.Equal(context, other) })
}
