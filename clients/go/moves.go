package merganser

// A value that an edit has written may have come from elsewhere in the document. So each part before the edit leaves
// traces by which it would show in another place, and a written value must have the loss of every part that it shows.

import (
	"maps"
	"reflect"
	"slices"
	"strings"
)

// trace is something that a part would still have in another place.
type trace struct {
	kind   traceKind
	name   string // of a member
	text   string
	goType reflect.Type
}

type traceKind int

const (
	traceValue  traceKind = iota // the text of a part, for what is altered in it
	traceMove                    // the text or the label of a part that no longer has it
	traceCopy                    // the text of an object or array
	traceShape                   // what is left of a removed object after any edit, for what is hidden in it
	traceOwned                   // the type of an object that was removed with its owner, for what is hidden in it
	traceMember                  // a value that an object no longer has, which counts in an object that resembles it
	traceNull                    // the text that stood for a null, which the edit has overwritten or removed
)

// stake returns the share of a loss that a trace is about.
func (t trace) stake(l loss) loss {
	switch t.kind {
	case traceValue:
		return loss{altered: l.altered}
	case traceShape, traceOwned:
		return loss{hidden: l.hidden}
	}
	return l
}

// traces holds the parts that have left each trace. Two with different stakes are enough to contradict any value.
type traces map[trace][]*part

func (all traces) add(p *part, left ...trace) {
	for _, t := range left {
		if found := all[t]; len(found) == 0 || len(found) == 1 && t.stake(found[0].loss) != t.stake(p.loss) {
			all[t] = append(found, p)
		}
	}
}

// collect adds the traces within a part before the edit. It is owned if it is within a removed object with an id.
func (all traces) collect(p *part, isOwned bool) error {
	if p.isOpaque && !p.staysAsStored() || p.vanishesAsZero() {
		return p.refusal()
	}
	if p.text == "" && p.loss.altered != "" {
		all.add(p, trace{kind: traceValue, goType: p.goType})
	}
	if p.text == "" || p.loss == (loss{}) && !p.isObject() && len(p.children) == 0 {
		return nil
	}
	isReplaced := !p.isUnchanged() && p.parent != nil && p.parent.successor != nil
	if p.standsForNull() {
		if isReplaced {
			all.add(p, trace{kind: traceNull, text: p.text})
		}
		return nil
	}
	all.add(p, trace{kind: traceValue, text: p.text})
	if isReplaced || !p.isUnchanged() && !p.isScalar() {
		all.add(p, trace{kind: traceMove, text: p.text})
	}
	if p.isOpaque {
		all.collectUntraced(p)
	}
	if p.isScalar() || p.isOpaque {
		return nil
	}
	all.add(p, trace{kind: traceCopy, text: p.text})
	if p.successor == nil || p.successor.label() != p.label() {
		all.add(p, trace{kind: traceMove, text: p.label()})
	}
	if p.isObject() && (p.successor == nil || p.successor.label() != p.label()) {
		p.valueCount, p.keptCount = p.sharedValues(p), p.sharedValues(p.successor)
		all.add(p, p.valuesNotIn(p.successor, traceMember, nil)...)
	}
	if p.successor == nil && p.isObject() && p.loss.hidden != "" {
		switch hasID := identifies(p.identifier("id")); {
		case isOwned && hasID:
		case isOwned:
			all.add(p, trace{kind: traceOwned, goType: p.goType})
		case hasID:
			all.add(p, p.content())
			isOwned = true
		default:
			all.add(p, p.content())
			all.add(p, p.shapes()...)
			all.add(p, p.valuesNotIn(nil, traceShape, p.goType)...)
		}
	}
	for _, child := range p.children {
		if err := all.collect(child, isOwned); err != nil {
			return err
		}
	}
	return nil
}

// collectUntraced gives the loss of an opaque part to all within it, except for the scalars that are stored there too.
func (all traces) collectUntraced(p *part) {
	stored := map[string]int{}
	p.stored.visit(func(inner *part) { stored[inner.value()]++ })
	p.visit(func(inner *part) {
		value := inner.value()
		if stored[value]--; value != "" && (len(inner.children) > 0 || stored[value] < 0) {
			all.add(p, trace{kind: traceValue, text: inner.text})
		}
	})
}

// staysAsStored reports whether neither the edit nor a sibling has another value for the part.
func (p *part) staysAsStored() bool {
	if p.successor == nil {
		return p.text == ""
	}
	return p.isUnchanged() && !slices.ContainsFunc(p.successor.origins, func(other *part) bool { return other.stored.text != p.stored.text })
}

// vanishesAsZero reports whether encoding omits a struct with hidden data, which the edit may have cleared or only changed.
func (p *part) vanishesAsZero() bool {
	if !p.isObject() || p.loss.hidden == "" || p.standsForNull() || p.parent == nil || identifies(p.identifier("id")) {
		return false
	}
	outer := p.parent.successor
	if outer == nil || !outer.isObject() || outer.members[p.name] != nil {
		return false
	}
	_, declared := field(p.parent.goType, p.name)
	return declared != nil && declared.Kind() == reflect.Struct && p.parent.goType.Kind() == reflect.Struct
}

// check fails if a value that the edit has written within a part shows one with another loss. The part is owned if it is
// within a new object with an id.
func (all traces) check(edited *part, isOwned bool) error {
	if slices.ContainsFunc(edited.origins, func(origin *part) bool { return origin.text == edited.text }) {
		return nil
	}
	isOwned = isOwned || len(edited.origins) == 0 && identifies(edited.identifier("id"))
	for _, t := range edited.shows(isOwned) {
		found := all[t]
		if t.kind == traceMember {
			found = all.resembledBy(edited)
		}
		if err := edited.checkLosses(t, found); err != nil {
			return err
		}
		// No data depends on whether it has moved, so it can as well keep the notation of the part that it shows.
		if len(found) > 0 && (t.kind == traceMove || t.kind == traceCopy || t.kind == traceMember) && found[0].goType == edited.goType {
			if source := found[0]; source.text == edited.text || source.loss == (loss{}) {
				edited.visit(func(inner *part) { inner.origins = nil })
				if err := source.match(edited); err != nil {
					return err
				}
				break
			}
		}
	}
	for _, child := range edited.children {
		if err := all.check(child, isOwned); err != nil {
			return err
		}
	}
	return nil
}

// checkLosses fails unless the part would be stored with the loss of all that have left a trace which it shows.
func (p *part) checkLosses(t trace, suspects []*part) error {
	for _, suspect := range suspects {
		if !p.inherits(t, suspect.loss) {
			if t.stake(suspect.loss) == (loss{}) {
				suspect = p.origins[0]
			}
			return suspect.refusal()
		}
	}
	return nil
}

// shows returns the traces that a changed or new part has.
func (p *part) shows(isOwned bool) []trace {
	shown := []trace{{kind: traceValue, text: p.text}, {kind: traceMove, text: p.text}}
	isEdited := len(p.origins) == 0 || slices.ContainsFunc(p.children, func(child *part) bool { return child.isScalar() && child.writes() > 0 })
	for _, member := range p.removedMembers() {
		// The edit may have written a value that encoding omits.
		shown = append(shown, trace{kind: traceValue, goType: member.goType})
		isEdited = isEdited || member.isScalar()
	}
	if p.parent != nil && (len(p.parent.origins) > 0 || !p.isBlank()) {
		// The zeros of a new object are fields that were never set.
		shown = append(shown, trace{kind: traceNull, text: p.text})
	}
	if p.isObject() {
		shown = append(shown, trace{kind: traceMember})
	}
	if p.isScalar() || p.parent == nil {
		return shown
	}
	// An ordinary edit often makes an object equal another by setting one value, or builds one with an equal inner part.
	if len(p.parent.origins) > 0 && p.writes() > 1 {
		shown = append(shown, trace{kind: traceCopy, text: p.text})
	}
	isRecognized := slices.ContainsFunc(p.origins, func(origin *part) bool { return origin.label() == p.label() })
	if !isRecognized {
		shown = append(shown, trace{kind: traceMove, text: p.label()})
	}
	if p.isObject() {
		shown = append(shown, p.content())
	}
	if !p.isObject() || !isEdited || isRecognized {
		return shown
	}
	if len(p.origins) == 0 && !isOwned {
		shown = append(shown, trace{kind: traceOwned, goType: p.goType})
	}
	if len(p.origins) > 0 && p.sharedValues(p.origins[0]) > 0 {
		// It is still the object that it was, unless it has taken a value from a removed one.
		return append(shown, p.valuesNotIn(p.origins[0], traceShape, p.goType)...)
	}
	return append(shown, p.shapes()...)
}

// removedMembers returns the members that an object had before the edit, and has no longer.
func (p *part) removedMembers() (removed []*part) {
	for _, origin := range p.origins {
		for _, member := range origin.children {
			if p.isObject() && origin.isObject() && member.text != "" && p.members[member.name] == nil {
				removed = append(removed, member)
			}
		}
	}
	return removed
}

// inherits reports whether the part would be stored with the given loss, as far as the trace is about it.
func (p *part) inherits(t trace, l loss) bool {
	origins := slices.DeleteFunc(slices.Clone(p.origins), (*part).standsForNull)
	if len(origins) == 0 || p.isScalar() || t.text == "" && t.kind == traceValue {
		return t.stake(l) == loss{}
	}
	return !slices.ContainsFunc(origins, func(origin *part) bool { return t.stake(origin.loss) != t.stake(l) })
}

// writes counts the values that the edit has set or removed within the part. The zeros of a new object do not count.
func (p *part) writes() (count int) {
	switch {
	case len(p.origins) > 0 && p.origins[0].text == p.text:
		return 0
	case p.isScalar() && (len(p.origins) > 0 || !p.isBlank()):
		return 1
	}
	for _, child := range p.children {
		count += child.writes()
	}
	return count + len(p.removedMembers())
}

// label returns the part's first identifier that is set, or else its text.
func (p *part) label() string {
	for _, name := range identifiers {
		if text := p.identifier(name); identifies(text) {
			return name + text
		}
	}
	return p.text
}

// content returns what an object keeps if it only gets another id.
func (p *part) content() trace {
	var members []string
	for _, name := range slices.Sorted(maps.Keys(p.members)) {
		if !strings.EqualFold(name, "id") {
			members = append(members, name+":"+p.members[name].text)
		}
	}
	return trace{kind: traceShape, text: "{" + strings.Join(members, ",")}
}

// shapes returns an object's type and the names of its members. Whatever an edit does, it keeps one of the two.
func (p *part) shapes() []trace {
	names := slices.Sorted(maps.Keys(p.members))
	return []trace{{kind: traceShape, goType: p.goType}, {kind: traceShape, text: "[" + strings.Join(names, ",")}}
}
