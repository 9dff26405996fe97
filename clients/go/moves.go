package merganser

// The fields that the caller's type lacks are restored by their place in the document, so they cannot follow an object
// that moves. Such an update is refused.

import (
	"bytes"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// placedObject is one object of a document.
type placedObject struct {
	path    string // without array indexes
	key     string // its identity, or else its known text
	known   jsonObject
	unknown map[string]string // the stored members that the caller's type lacks
}

// objects appends all objects that the caller's type knows. goType is the type of this part, or nil if unknown.
func (s source) objects(goType reflect.Type, path string, found []placedObject) []placedObject {
	switch {
	case len(s.stored) == 0 || len(s.known) == 0 || s.stored[0] != s.known[0]:
	case s.known[0] == '[':
		if stored, known := parseArray(s.stored), parseArray(s.known); len(stored) == len(known) {
			for i := range known {
				found = source{stored: stored[i], known: known[i]}.objects(elementType(goType), path+"/*", found)
			}
		}
	case s.known[0] == '{':
		stored := parseObject(s.stored)
		object := placedObject{path, identity(s.known), parseObject(s.known), map[string]string{}}
		if object.key == "" {
			object.key = string(s.known)
		}
		for _, name := range stored.names {
			if field := fieldOf(name, stored, object.known); object.known.values[field] != nil {
				member := source{stored: stored.values[name], known: object.known.values[field]}
				found = member.objects(memberType(goType, field), path+"/"+field, found)
			} else if !isOmitted(goType, name, stored.values[name]) {
				object.unknown[name] = string(stored.values[name])
			}
		}
		found = append(found, object)
	}
	return found
}

// checkMoves fails if an object of the sources is in result without its unknown fields.
func checkMoves(document reflect.Type, sources []source, result source) error {
	var before []placedObject
	for _, source := range sources {
		if !bytes.Equal(source.stored, source.known) {
			before = source.objects(document, "", before)
		}
	}
	if !slices.ContainsFunc(before, func(object placedObject) bool { return len(object.unknown) > 0 }) {
		return nil
	}
	after := result.objects(document, "", nil)
	gone, arrived := without(before, after), without(after, before)
	byKey, byShape, kept := map[string]placedObject{}, map[string]map[string]bool{}, map[string]bool{}
	for _, object := range arrived {
		byKey[object.key], kept[object.unknownText()] = object, true
		if byShape[object.shape()] == nil {
			byShape[object.shape()] = map[string]bool{}
		}
		byShape[object.shape()][object.path] = true
	}
	for _, object := range gone {
		// Of siblings, only one can give an unknown field its value.
		successor, isFound := byKey[object.key]
		hasMoved := isFound && !successor.has(object.unknown, len(sources) == 1)
		// Without an id, an object that was also edited can be recognized only by its fields.
		if !isFound && !strings.HasPrefix(object.key, "id") && len(object.unknown) > 0 && !kept[object.unknownText()] {
			for path := range byShape[object.shape()] {
				hasMoved = hasMoved || path != object.path
			}
		}
		if hasMoved {
			return errorf(ErrInvalidValue, "an object that moves from %q would lose its fields %q; add them to its type",
				object.path, slices.Sorted(maps.Keys(object.unknown)))
		}
	}
	return nil
}

// has reports whether the object has these members. An edit may have made one known that was omitted as empty.
func (o placedObject) has(members map[string]string, comparesValues bool) bool {
	for name, value := range members {
		own, isUnknown := o.unknown[name]
		isKnown := slices.ContainsFunc(o.known.names, func(known string) bool { return strings.EqualFold(known, name) })
		if !isKnown && (!isUnknown || comparesValues && own != value) {
			return false
		}
	}
	return true
}

func (o placedObject) shape() string { return strings.Join(o.known.names, "\x00") }

func (o placedObject) unknownText() (text string) {
	for _, name := range slices.Sorted(maps.Keys(o.unknown)) {
		text += strconv.Quote(name) + o.unknown[name]
	}
	return text
}

// without returns the objects that remain when each of others has cancelled one with the same key and unknown fields.
func without(objects, others []placedObject) (remaining []placedObject) {
	counts := map[[2]string]int{}
	for _, other := range others {
		counts[[2]string{other.key, other.unknownText()}]++
	}
	for _, object := range objects {
		same := [2]string{object.key, object.unknownText()}
		if counts[same]--; counts[same] < 0 {
			remaining = append(remaining, object)
		}
	}
	return remaining
}
