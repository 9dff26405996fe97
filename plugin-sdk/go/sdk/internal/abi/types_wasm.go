package abi

import (
	"merganser"
	"strings"
	"structs"
	"unsafe"
)

// List is a list or a string in linear memory.
type List struct {
	_               structs.HostLayout
	Address, Length uint32
}

// tagged is a variant whose payload, if it has one, is a list.
type tagged struct {
	_    structs.HostLayout
	tag  uint8
	list List
}

// Key is a `key-info`.
type Key struct {
	_                     structs.HostLayout
	Keyspace, Key, Config List
}

// Sibling is a `sibling`.
type Sibling struct {
	_                    structs.HostLayout
	dots                 List
	at                   merganser.Stamp
	content, contentType tagged
}

// Kept is a `base` or a `verdict`. The first case of each is a `kept`.
type Kept struct {
	_                  structs.HostLayout
	value, contentType tagged
}

// pinned holds whatever the node has an address of, which keeps it on the heap and in place.
var pinned = make([]unsafe.Pointer, 0, 32)

func pin(pointer unsafe.Pointer) uint32 {
	pinned = append(pinned, pointer)
	return uint32(uintptr(pointer))
}

// The node allocates its arguments here. It never resizes them, because its strings are already UTF-8.
//
//go:wasmexport cabi_realloc
func allocate(_, _, _, size uint32) uint32 {
	return pin(unsafe.Pointer(&make([]uint64, size/8+1)[0]))
}

// Slice returns the elements of a list, without copying them.
func Slice[T any](list List) []T {
	return unsafe.Slice((*T)(unsafe.Add(nil, list.Address)), list.Length)
}

func lower(bytes []byte) List {
	return List{Address: pin(unsafe.Pointer(unsafe.SliceData(bytes))), Length: uint32(len(bytes))}
}

func lowerString(text string) List { return lower([]byte(strings.ToValidUTF8(text, "\uFFFD"))) }

func (option tagged) stringOrEmpty() string {
	if option.tag == 0 {
		return ""
	}
	return string(Slice[byte](option.list))
}

// NewKey assembles a key that was passed as separate parameters.
func NewKey(keyspace, keyspaceLength, key, keyLength, config, configLength uint32) Key {
	return Key{
		Keyspace: List{Address: keyspace, Length: keyspaceLength},
		Key:      List{Address: key, Length: keyLength},
		Config:   List{Address: config, Length: configLength},
	}
}

// Lift converts the key.
func (k Key) Lift() merganser.Key {
	return merganser.Key{Keyspace: string(Slice[byte](k.Keyspace)), Key: Slice[byte](k.Key), Config: Slice[byte](k.Config)}
}

// Lift converts the sibling.
func (s *Sibling) Lift() merganser.Sibling {
	sibling := merganser.Sibling{
		Dots:        Slice[merganser.Dot](s.dots),
		At:          s.at,
		Deleted:     s.content.tag != 0,
		ContentType: s.contentType.stringOrEmpty(),
	}
	if !sibling.Deleted {
		sibling.Value = Slice[byte](s.content.list)
	}
	return sibling
}

// LiftBase converts a base.
func (k *Kept) LiftBase() merganser.Base {
	base := merganser.Base{Kind: merganser.BaseKind(k.value.tag)}
	if base.Kind == merganser.BaseValue {
		base.Value, base.ContentType = Slice[byte](k.value.list), k.contentType.stringOrEmpty()
	}
	return base
}

// LowerVerdict converts a verdict, and returns its address.
func LowerVerdict(verdict merganser.Verdict) uint32 {
	kept := &Kept{value: tagged{tag: uint8(verdict.Kind), list: lower(verdict.Value)}}
	if verdict.Kind == merganser.VerdictUnresolved {
		kept.value.list = lowerString(verdict.Reason)
	}
	if verdict.ContentType != "" {
		kept.contentType = tagged{tag: 1, list: lowerString(verdict.ContentType)}
	}
	return pin(unsafe.Pointer(kept))
}

// pathsMax is how many paths of a list the node keeps.
const pathsMax = 64

// LowerReport converts an optional report, and returns its address.
func LowerReport(isSome bool, discarded, coincided []string) uint32 {
	return pin(unsafe.Pointer(&struct {
		_                    structs.HostLayout
		isSome               bool
		discarded, coincided List
	}{isSome: isSome, discarded: lowerPaths(discarded), coincided: lowerPaths(coincided)}))
}

func lowerPaths(paths []string) List {
	lowered := make([]List, min(len(paths), pathsMax))
	for i := range lowered {
		lowered[i] = lowerString(paths[i])
	}
	return List{Address: pin(unsafe.Pointer(unsafe.SliceData(lowered))), Length: uint32(len(lowered))}
}
