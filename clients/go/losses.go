package merganser

// Pairs the encoding before an edit with the stored text, and finds out what the caller's type loses of it.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// loss lists the stored data within a part that its encoding lacks. Notation is no data: spaces, the order and case of
// names, the spelling of a number or a time, and whether a field that has its default is written out.
type loss struct {
	hidden  string // the members that the type drops, and the nulls that it fills in
	altered string // the values that it turns into others, such as rounded numbers and fallbacks of enums
}

// pair records what is stored for the part and those within it.
func (p *part) pair(stored *part) {
	p.stored = stored
	switch {
	case p.text == stored.text:
	case p.isObject() && stored.isObject():
		p.pairMembers()
	case p.isArray() && stored.isArray() && p.pairElements():
	case p.value() == stored.value():
	case stored.isEmpty():
		p.loss = loss{hidden: stored.text}
	default:
		p.loss, p.isOpaque = loss{altered: stored.text}, !p.isScalar() || !stored.isScalar()
	}
}

// pairMembers also puts the members into their stored order, with those that the encoding lacks.
func (p *part) pairMembers() {
	encoded := p.children
	p.children = nil
	// Decoding ignores the case of a struct's fields.
	fold, added := func(name string) string { return strings.ToLower(strings.ToUpper(name)) }, map[string][]*part{}
	for _, member := range encoded {
		if member.isAdded = p.stored.members[member.name] == nil; member.isAdded {
			added[fold(member.name)] = append(added[fold(member.name)], member)
		}
	}
	for _, stored := range p.stored.children {
		if p.stored.members[stored.name] != stored {
			continue // Of members with one name, the last counts.
		}
		member := p.members[stored.name]
		if member == nil && len(added[fold(stored.name)]) > 0 {
			alike := added[fold(stored.name)]
			member, added[fold(stored.name)] = alike[0], alike[1:]
			member.isAdded = false
		}
		if member != nil {
			member.pair(stored)
		} else {
			member = p.dropped(stored)
		}
		p.children = append(p.children, member)
	}
	p.children = append(p.children, slices.DeleteFunc(encoded, func(member *part) bool { return !member.isAdded })...)
	p.sumLosses()
}

// dropped returns the part for a stored member that the encoding lacks, because the type omits it or does not know it.
func (p *part) dropped(stored *part) *part {
	member := &part{parent: p, stored: stored, name: stored.name, loss: loss{hidden: stored.text}}
	if name, goType := field(p.goType, stored.name); goType != nil && p.members[name] == nil && p.goType.Kind() == reflect.Struct {
		member.name, member.goType, member.loss.altered = name, pointee(goType), stored.text
		if stored.isEmpty() || isZero(member.goType, stored) {
			member.loss = loss{}
		}
	}
	member.isOpaque = member.loss != loss{} && len(stored.children) > 0
	return member
}

// isZero reports whether a stored value is the zero value of a type, and no more.
func isZero(goType reflect.Type, stored *part) bool {
	zero := parse(cmp.Or(recode(goType, "null"), "null"), goType)
	zero.pair(stored)
	return zero.loss == loss{}
}

// pairElements reports whether it is certain which stored element each encoded one is, or makes no difference.
func (p *part) pairElements() bool {
	stored, keepsOrder := p.stored.children, true
	if len(stored) != len(p.children) {
		return false
	}
	if p.hasCodec {
		stored, keepsOrder = p.inEncodedOrder()
	}
	for i, element := range p.children {
		element.pair(stored[i])
	}
	p.sumLosses()
	return keepsOrder || p.loss == loss{}
}

// inEncodedOrder finds the stored elements of an array that the caller's own code may have sorted or filtered, by
// decoding each alone. If that does not tell them all apart, it returns them as they are stored.
func (p *part) inEncodedOrder() (ordered []*part, keepsOrder bool) {
	goType, alike := elementType(p.goType), map[string][]*part{}
	for _, stored := range p.stored.children {
		text := recode(goType, stored.text)
		alike[text] = append(alike[text], stored)
	}
	for _, element := range p.children {
		text := recode(goType, element.text)
		found := alike[text]
		if text == "" || len(found) == 0 || len(found) > 1 && found[0].text != found[1].text {
			return p.stored.children, false
		}
		ordered, alike[text] = append(ordered, found[0]), found[1:]
	}
	return ordered, slices.Equal(ordered, p.stored.children)
}

func (p *part) sumLosses() {
	var hidden, altered strings.Builder
	for _, child := range p.children {
		if child.loss.hidden != "" {
			hidden.WriteString(child.stored.rawName + strconv.Itoa(child.index) + "(" + child.loss.hidden + ")")
		}
		if child.loss.altered != "" {
			altered.WriteString(child.stored.rawName + strconv.Itoa(child.index) + "(" + child.loss.altered + ")")
		}
	}
	p.loss = loss{hidden.String(), altered.String()}
}

// recode returns the encoding of what a type makes of a JSON text, or "" if it fails. A nil type stands for any.
func recode(goType reflect.Type, text string) string {
	// The methods of a type may rely on what an enclosing decoder sets up.
	defer func() { _ = recover() }()
	value := reflect.New(cmp.Or(goType, reflect.TypeFor[any]())).Interface()
	if decodeJSON([]byte(text), value) != nil {
		return ""
	}
	encoded, _ := encodeJSON(value)
	return string(encoded)
}

// inexactText matches a string that decoding cannot have held: it has a replacement character, or less than a nanosecond.
var inexactText = regexp.MustCompile(`\x{fffd}|:\d\d\.\d{10}`)

// value returns a text that is the same for all spellings of a number, a string or a time.
func (p *part) value() string {
	var text string
	switch {
	case strings.IndexAny(p.text, "-0123456789") == 0:
		nearest, _ := strconv.ParseFloat(p.text, 64)
		mantissa, _, _ := strings.Cut(strings.ToLower(p.text), "e")
		return fmt.Sprint(nearest, " ", strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0"))
	case !strings.HasPrefix(p.text, `"`) || json.Unmarshal([]byte(p.text), &text) != nil || inexactText.MatchString(text):
		return p.text
	}
	if instant, err := time.Parse(time.RFC3339, text); err == nil {
		text = instant.Format(time.RFC3339Nano)
	}
	return "'" + text
}
