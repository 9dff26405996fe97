package merganser

// An update keeps the fields that the caller's type lacks. A merge would take their absence for a removal.

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
)

// identifiers are the fields by which an edited element of an array is recognized, as in json-merge.
var identifiers = []string{"id", "key", "name"}

// source is a part of a document before an edit.
type source struct {
	stored []byte
	known  []byte // what remains of stored after decoding and encoding it with the caller's type
	// A type may reorder an array while decoding, so within one, stored must never replace a known value.
	inArray bool
}

// jsonObject holds the members of an object in their order.
type jsonObject struct {
	names  []string
	values map[string]json.RawMessage
}

func newSource(stored []byte, document any) source {
	// If this fails, the edit may still make the document valid.
	known, _ := encodeJSON(document)
	return source{stored: bytes.TrimSpace(bytes.TrimPrefix(stored, []byte("\ufeff"))), known: known}
}

// restore returns the JSON text edited, with the fields that are stored but not known.
func (s source) restore(edited []byte) []byte {
	allBeginWith := func(bracket byte) bool {
		return s.stored[0] == bracket && s.known[0] == bracket && edited[0] == bracket
	}
	switch {
	case s.known == nil || bytes.Equal(s.stored, s.known):
		return edited
	case !s.inArray && bytes.Equal(s.known, edited):
		return s.stored
	case allBeginWith('{'):
		return s.restoreObject(parseObject(edited))
	case allBeginWith('['):
		return s.restoreArray(edited)
	}
	return edited
}

func (s source) restoreObject(edited jsonObject) []byte {
	stored, known := parseObject(s.stored), parseObject(s.known)
	var members [][]byte
	add := func(name string, value []byte) {
		quoted, _ := encodeJSON(name)
		members = append(members, slices.Concat(quoted, []byte(":"), value))
	}
	for _, name := range stored.names {
		field := fieldOf(name, stored, known)
		if value := edited.values[field]; value != nil {
			add(name, source{stored.values[name], known.values[field], s.inArray}.restore(value))
			delete(edited.values, field)
		} else if known.values[field] == nil {
			add(name, stored.values[name])
		}
	}
	for _, name := range edited.names {
		// A zero value that only decoding has added is no edit.
		if value := edited.values[name]; value != nil && (s.inArray || !bytes.Equal(value, known.values[name])) {
			add(name, value)
		}
	}
	return slices.Concat([]byte("{"), bytes.Join(members, []byte(",")), []byte("}"))
}

// fieldOf returns the name under which the caller's type encodes a stored member.
func fieldOf(name string, stored, known jsonObject) string {
	if known.values[name] == nil {
		// Decoding ignores the case of a struct's fields.
		for _, other := range known.names {
			if stored.values[other] == nil && strings.EqualFold(name, other) {
				return other
			}
		}
	}
	return name
}

func (s source) restoreArray(text []byte) []byte {
	stored, known, edited := parseArray(s.stored), parseArray(s.known), parseArray(text)
	if len(stored) != len(known) {
		return text
	}
	for i, origin := range origins(known, edited) {
		edited[i] = source{stored[origin], known[origin], true}.restore(edited[i])
	}
	return slices.Concat([]byte("["), bytes.Join(edited, []byte(",")), []byte("]"))
}

// origins maps the index of each element that is not new to its index before the edit.
func origins(before, edited [][]byte) map[int]int {
	found, taken := map[int]int{}, make([]bool, len(before))
	for _, keyOf := range []func([]byte) string{func(text []byte) string { return string(text) }, identity} {
		candidates := map[string][]int{}
		for i, element := range before {
			if !taken[i] {
				key := keyOf(element)
				candidates[key] = append(candidates[key], i)
			}
		}
		for i, element := range edited {
			if _, ok := found[i]; ok {
				continue
			}
			if key := keyOf(element); key != "" && len(candidates[key]) > 0 {
				found[i], candidates[key] = candidates[key][0], candidates[key][1:]
				taken[found[i]] = true
			}
		}
	}
	// Any other element was edited in place, unless it has another id.
	next := 0
	for i, element := range edited {
		if origin, ok := found[i]; ok {
			next = origin + 1
		} else if next < len(before) && !taken[next] && bytes.Equal(parseObject(element).values["id"], parseObject(before[next]).values["id"]) {
			found[i], taken[next] = next, true
			next++
		}
	}
	return found
}

// identity returns the first identifying field of an element, or "" if it has none.
func identity(element []byte) string {
	object := parseObject(element)
	for _, identifier := range identifiers {
		for _, name := range object.names {
			if strings.EqualFold(name, identifier) {
				return identifier + string(object.values[name])
			}
		}
	}
	return ""
}

// parseObject splits valid JSON. Any other value than an object has no members.
func parseObject(text []byte) jsonObject {
	object := jsonObject{values: map[string]json.RawMessage{}}
	decoder := json.NewDecoder(bytes.NewReader(text))
	if token, _ := decoder.Token(); token != json.Delim('{') {
		return object
	}
	for decoder.More() {
		token, _ := decoder.Token()
		name, _ := token.(string)
		var value json.RawMessage
		_ = decoder.Decode(&value)
		object.names, object.values[name] = append(object.names, name), value
	}
	return object
}

// parseArray splits a valid JSON array.
func parseArray(text []byte) (elements [][]byte) {
	var raw []json.RawMessage
	_ = json.Unmarshal(text, &raw)
	for _, element := range raw {
		elements = append(elements, element)
	}
	return elements
}
