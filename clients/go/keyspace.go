package merganser

import (
	"time"

	pb "merganser.example/merganser/merganserv1"
)

// Quorum is how many of a key's N replicas must respond: a number from 1 to N, or one of the constants.
type Quorum int

// The named quorums. One, Majority, All and numbers count the replicas of all datacenters together.
const (
	DefaultQuorum Quorum = 0 // the keyspace's R or W, within the client's datacenter
	One           Quorum = 1
	Majority      Quorum = -1
	All           Quorum = -2
	LocalOne      Quorum = -3 // one replica in the client's datacenter
	LocalQuorum   Quorum = -4 // a majority of the replicas in the client's datacenter
	EachQuorum    Quorum = -5 // a majority of the replicas in each datacenter
)

// requestIDBytes is the length of a request id.
const requestIDBytes = 16

// Keyspace is a handle for reading and writing one keyspace. Its With methods return a changed copy.
type Keyspace struct {
	client      *Client
	name        string
	read, write Quorum
	strictness  pb.Quorum_Strictness
	ttlMs       *uint64
	expiresAtMs *uint64 // the expiry that an update keeps
	renewTTL    bool
	extendTTL   bool
	query       *string // nil unless the caller set one
	contentType string
	requestID   *string // nil unless the caller chose one
	session     *session

	conditionalUpdates *bool // nil unless the caller chose
	requireReadQuorum  bool
	observed           *[]*pb.Dot // a pointer, so that handles stay comparable

	// If this is set, a request skips the queue, and makes any number of attempts of at most this length.
	urgentAttempt time.Duration
}

// Keyspace returns a handle. Whether the keyspace exists is not checked until the first request.
func (c *Client) Keyspace(name string) *Keyspace {
	return &Keyspace{client: c, name: name, session: &c.session}
}

// Name returns the name of the keyspace.
func (k *Keyspace) Name() string { return k.name }

func (k *Keyspace) with(change func(*Keyspace)) *Keyspace {
	changed := *k
	change(&changed)
	return &changed
}

// WithRead returns a handle that reads with the given quorum.
func (k *Keyspace) WithRead(quorum Quorum) *Keyspace {
	return k.with(func(k *Keyspace) { k.read = quorum })
}

// WithWrite returns a handle that writes with the given quorum.
func (k *Keyspace) WithWrite(quorum Quorum) *Keyspace {
	return k.with(func(k *Keyspace) { k.write = quorum })
}

// WithStrictQuorums returns a handle for which only a key's primaries count toward a quorum, or, if strict is
// false, fallback replicas too. The default is the keyspace's setting.
func (k *Keyspace) WithStrictQuorums(strict bool) *Keyspace {
	return k.with(func(k *Keyspace) {
		k.strictness = pb.Quorum_STRICTNESS_SLOPPY
		if strict {
			k.strictness = pb.Quorum_STRICTNESS_STRICT
		}
	})
}

// WithTTL returns a handle whose puts read as deleted after ttl. With 0 they never expire, regardless of the
// keyspace's default. A negative ttl, such as the time until a moment that has passed, expires at once.
//
// An operation gives this TTL to a value that it creates. A value that exists keeps its time of expiry.
func (k *Keyspace) WithTTL(ttl time.Duration) *Keyspace {
	var ms uint64
	if ttl != 0 {
		ms = uint64(max(ttl.Milliseconds(), 1))
	}
	return k.with(func(k *Keyspace) { k.ttlMs = &ms })
}

// WithExtendTTL returns a handle whose operations make an existing value, too, live for at least the TTL from now.
// That is the TTL of the handle, or else of the keyspace.
func (k *Keyspace) WithExtendTTL(extend bool) *Keyspace {
	return k.with(func(k *Keyspace) { k.extendTTL = extend })
}

// WithRenewTTL returns a handle on which an update restarts the keyspace's TTL, instead of keeping the value's expiry.
func (k *Keyspace) WithRenewTTL(renew bool) *Keyspace {
	return k.with(func(k *Keyspace) { k.renewTTL = renew })
}

// WithRequireReadQuorum returns a handle whose operations fail with [ErrNotEnoughReplicas] unless they can read R
// primaries first, as a removal without a context always does. Otherwise the result of [Keyspace.Apply] has
// MissedReadQuorum, and its answer may lack earlier writes.
func (k *Keyspace) WithRequireReadQuorum(require bool) *Keyspace {
	return k.with(func(k *Keyspace) { k.requireReadQuorum = require })
}

// WithObserved returns a handle for an operation that follows those with these dots, on the same key. A removal takes
// what they added, even at a node that has yet to receive them. The client adds the dots of its own operations.
func (k *Keyspace) WithObserved(dots ...*pb.Dot) *Keyspace {
	return k.with(func(k *Keyspace) { k.observed = new(k.observedAnd(dots)) })
}

// observedAnd returns the dots of [Keyspace.WithObserved] together with others.
func (k *Keyspace) observedAnd(dots []*pb.Dot) []*pb.Dot {
	if k.observed == nil {
		return latestDots(dots)
	}
	return latestDots(*k.observed, dots)
}

// WithQuery returns a handle whose operations, scans and watches return the answer to a query of the keyspace's
// replicated type; see [Keyspace.Query]. An empty path gives the whole value, such as a counter's total.
//
// An operation queries the state right after it, and has the result in its Answer. If the query fails, the operation
// has no effect. In a scan or watch, the answer is the value of each entry.
func (k *Keyspace) WithQuery(path []byte) *Keyspace {
	return k.with(func(k *Keyspace) { k.query = new(string(path)) })
}

// queryField returns the query of a request. An empty one is not nil, which would mean none.
func (k *Keyspace) queryField() []byte {
	if k.query == nil {
		return nil
	}
	return append([]byte{}, *k.query...)
}

// WithContentType returns a handle whose puts store the given content type with the value.
func (k *Keyspace) WithContentType(contentType string) *Keyspace {
	return k.with(func(k *Keyspace) { k.contentType = contentType })
}

// WithConditionalUpdates returns a handle that overrides when an update starts again. With true, it does so after
// any concurrent write, which protects a rule across fields, such as a total of items. With false, it never does:
// the keyspace's policy settles a concurrent write, and may discard a change.
func (k *Keyspace) WithConditionalUpdates(conditional bool) *Keyspace {
	return k.with(func(k *Keyspace) { k.conditionalUpdates = &conditional })
}

// WithRequestID returns a handle for one write, which the 16 bytes of id identify; see [Client.NewRequestID].
// Keep the id before you send the write. If the process ends, any client can then repeat the write with that id,
// and nodes that still know the id do not apply it twice.
//
// Updates and batches make several different writes, so they fail with [ErrInvalidArgument] on this handle.
// See [Batch.WithRequestID].
func (k *Keyspace) WithRequestID(id []byte) *Keyspace {
	return k.with(func(k *Keyspace) { k.requestID = new(string(id)) })
}

// nextRequestID returns the id for a write.
func (k *Keyspace) nextRequestID() []byte {
	if k.requestID != nil {
		return []byte(*k.requestID)
	}
	return k.client.NewRequestID()
}

// refuseRequestID fails if the caller chose an id. Nodes would take different writes with one id for retries.
func (k *Keyspace) refuseRequestID(what string) *Error {
	if k.requestID != nil {
		return errorf(ErrInvalidArgument, "a request id identifies one write, not %s", what)
	}
	return nil
}

// WithSession returns a handle with a session of its own, whose gets and queries also never go back.
//
// Any handle reads what its client has written. This one, with its copies and entries, remembers the last 8,192 keys
// that were written or read through it. A read fails with [ErrStale] if no reachable replica is up to date. Scans do
// not take part.
func (k *Keyspace) WithSession() *Keyspace {
	return k.with(func(k *Keyspace) { k.session = &session{includesReads: true} })
}

func (k *Keyspace) quorum(quorum Quorum) *pb.Quorum {
	if quorum == DefaultQuorum && k.strictness == pb.Quorum_STRICTNESS_KEYSPACE {
		return nil
	}
	wire := &pb.Quorum{Strictness: k.strictness}
	switch quorum {
	case DefaultQuorum:
		wire.Kind = &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_KEYSPACE}
	case One:
		wire.Kind = &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_ONE}
	case Majority:
		wire.Kind = &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_QUORUM}
	case All:
		wire.Kind = &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_ALL}
	case LocalOne:
		wire.Kind = &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_LOCAL_ONE}
	case LocalQuorum:
		wire.Kind = &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_LOCAL_QUORUM}
	case EachQuorum:
		wire.Kind = &pb.Quorum_Level_{Level: pb.Quorum_LEVEL_EACH_QUORUM}
	default:
		wire.Kind = &pb.Quorum_Replicas{Replicas: uint32(quorum)}
	}
	return wire
}
