// Package merganser has the types of a Merganser merge plugin.
//
// A plugin is a main package that passes its implementation to threeway.Export or resolver.Export in an init
// function. `merganser plugin build` runs the init functions once and stores the resulting memory in the module.
// Every call starts from that memory, so nothing that a call changes outlives it, and no garbage is collected.
//
// The same input must give the same bytes. The clock therefore stands still, random numbers repeat, there are no
// files or sockets, and standard output is discarded. Sort the keys of a map wherever their order affects a result.
package merganser

// Plugin is what every plugin implements.
type Plugin interface {
	// Describe names the plugin.
	Describe() Description
	// Validate rejects a value before it is stored. An error that is not a *Rejection counts as Malformed.
	Validate(key Key, value []byte) error
	// Generate derives a valid value from seed for `merganser plugin check`, or returns nil.
	Generate(seed []byte) []byte
}

// Description is what a plugin says about itself.
type Description struct {
	Name, Version, Summary string
	// Budget is how many times the standard fuel and memory a call may use, up to 200. Zero means one.
	Budget uint32
}

// Key says where a value is stored.
type Key struct {
	Keyspace string
	Key      []byte
	// Config is the keyspace's --plugin-config.
	Config []byte
}

// Dot identifies a write.
type Dot struct{ Actor, Counter uint64 }

// Stamp is the hybrid logical clock time of a write.
type Stamp struct {
	Millis  uint64
	Logical uint32
}

// Sibling is one of several concurrent versions of a key.
type Sibling struct {
	// Dots are the writes that put these bytes, in order.
	Dots []Dot
	At   Stamp
	// Deleted marks a tombstone, which has no Value.
	Deleted bool
	Value   []byte
	// ContentType is empty if the version has none.
	ContentType string
}

// BaseKind says what is known of the common ancestor of two siblings.
type BaseKind uint8

const (
	// BaseValue means that both siblings descend from Base.Value.
	BaseValue BaseKind = iota
	// BaseNone means that they started from nothing, so everything in them is an addition.
	BaseNone
	// BaseLost means that the ancestor is not known, so an addition cannot be told from a removal.
	BaseLost
)

// Base is the common ancestor of two siblings.
type Base struct {
	Kind        BaseKind
	Value       []byte
	ContentType string
}

// VerdictKind says how a conflict ends.
type VerdictKind uint8

// The kinds of the verdicts that Keep, Delete and Unresolved return.
const (
	VerdictKeep VerdictKind = iota
	VerdictDelete
	VerdictUnresolved
)

// Verdict is the result of a merge.
type Verdict struct {
	Kind        VerdictKind
	Value       []byte
	ContentType string
	Reason      string
}

// Keep replaces the siblings with value. It gets the content type on which they agree, if any.
func Keep(value []byte) Verdict { return KeepAs(value, "") }

// KeepAs replaces the siblings with a value of this content type.
func KeepAs(value []byte, contentType string) Verdict {
	return Verdict{Kind: VerdictKeep, Value: value, ContentType: contentType}
}

// Delete deletes the key.
func Delete() Verdict { return Verdict{Kind: VerdictDelete} }

// Unresolved leaves the siblings for a client to merge.
func Unresolved(reason string) Verdict { return Verdict{Kind: VerdictUnresolved, Reason: reason} }

// RejectionKind classifies a rejected value for the client that wrote it.
type RejectionKind uint8

// The kinds of rejection.
const (
	Malformed RejectionKind = iota
	UnsupportedVersion
	TooLarge
	Forbidden
)

// Rejection is an error of Validate with a kind.
type Rejection struct {
	Kind    RejectionKind
	Message string
}

func (r *Rejection) Error() string { return r.Message }

// Level is the severity of a log line.
type Level uint32

// The levels of Log.
const (
	Debug Level = iota
	Info
	Warn
	Error
)
