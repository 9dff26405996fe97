package merganser

// Finds the difference between the encodings before and after an edit: which part has become which.

import "slices"

// match records that the part has become edited, and matches the parts within them.
func (p *part) match(edited *part) error {
	p.successor, edited.origins = edited, append(edited.origins, p)
	var successors []*part
	switch {
	case p.isOpaque:
	case p.isObject():
		for _, member := range p.children {
			successors = append(successors, edited.members[member.name])
		}
	case p.isArray() && p.isUnchanged():
		successors = edited.children
	case p.isArray() && edited.isArray():
		array := arrayMatch{p.children, edited.children, make([]*part, len(p.children)), make([]*part, len(edited.children))}
		if !array.match() {
			return p.refusal()
		}
		successors = array.successors
	}
	for i, successor := range successors {
		if successor != nil && p.children[i].admits(successor) {
			if err := p.children[i].match(successor); err != nil {
				return err
			}
		}
	}
	return nil
}

// admits reports whether the ids allow that the part has become edited.
func (p *part) admits(edited *part) bool {
	id := p.identifier("id")
	return id == "" || id == edited.identifier("id")
}

func (p *part) isUnchanged() bool {
	return p.successor != nil && p.successor.text == p.text
}

// arrayMatch holds the elements of an array before and after an edit, and for each its counterpart or nil.
type arrayMatch struct{ before, edited, successors, origins []*part }

// group holds unmatched elements that have something in common.
type group struct{ before, edited []*part }

// match recognizes elements by their text, then by an identifier, and then by their position. It reports whether that
// is certain for those that look alike, but differ in their loss.
func (a arrayMatch) match() bool {
	needsOrder, needsIndexes := false, false
	for _, alike := range a.unmatchedBy(func(element *part) string { return element.text }) {
		a.matchAlike(alike)
		if len(alike.before) > 0 && len(alike.edited) > 0 {
			hasGrown, first := len(alike.edited) > len(alike.before), alike.before[0].loss
			if hasGrown && first != (loss{}) || slices.ContainsFunc(alike.before, func(p *part) bool { return p.loss != first }) {
				needsOrder, needsIndexes = true, needsIndexes || len(alike.edited) != len(alike.before)
			}
		}
	}
	for _, name := range identifiers {
		for text, same := range a.unmatchedBy(func(element *part) string { return element.identifier(name) }) {
			if identifies(text) && len(same.before) == 1 && len(same.edited) == 1 && same.before[0].admits(same.edited[0]) {
				a.link(same.before[0], same.edited[0])
			}
		}
	}
	a.matchByPosition()
	last := -1
	for i, successor := range a.successors {
		if needsIndexes && (successor == nil || successor.index != i) || needsOrder && successor != nil && successor.index < last {
			return false
		}
		if successor != nil {
			last = successor.index
		}
	}
	return true
}

func (a arrayMatch) link(before, edited *part) {
	a.successors[before.index], a.origins[edited.index] = edited, before
}

func (a arrayMatch) unmatchedBy(keyOf func(*part) string) map[string]group {
	groups := map[string]group{}
	for i, element := range a.before {
		if a.successors[i] == nil {
			key := keyOf(element)
			groups[key] = group{before: append(groups[key].before, element)}
		}
	}
	for i, element := range a.edited {
		if a.origins[i] == nil {
			key := keyOf(element)
			groups[key] = group{groups[key].before, append(groups[key].edited, element)}
		}
	}
	return groups
}

// matchAlike matches equal elements in their order. If their number has changed, those that are in place go first.
func (a arrayMatch) matchAlike(alike group) {
	var before []*part
	for _, element := range alike.before {
		if i := element.index; len(alike.before) != len(alike.edited) && i < len(a.edited) && a.edited[i].text == element.text {
			a.link(element, a.edited[i])
		} else {
			before = append(before, element)
		}
	}
	for _, element := range alike.edited {
		if a.origins[element.index] == nil && len(before) > 0 {
			a.link(before[0], element)
			before = before[1:]
		}
	}
}

// matchByPosition matches each run of unmatched elements that has kept its length and both its neighbors.
func (a arrayMatch) matchByPosition() {
	editedStart, start := 0, 0
	for editedEnd := range len(a.edited) + 1 {
		end := len(a.before)
		if editedEnd < len(a.edited) {
			if a.origins[editedEnd] == nil {
				continue
			}
			end = a.origins[editedEnd].index
		}
		fits := func(before, edited *part) bool { return a.successors[before.index] == nil && before.admits(edited) }
		if run := a.edited[editedStart:editedEnd]; start < end && slices.EqualFunc(a.before[start:end], run, fits) {
			for i, element := range run {
				a.link(a.before[start+i], element)
			}
		}
		editedStart, start = editedEnd+1, end+1
	}
}
