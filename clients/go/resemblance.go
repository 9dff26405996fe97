package merganser

// An object that was both moved and edited has a new text, but still most of its values.

import "reflect"

// resembledBy returns the objects before the edit that a written object may be an edited form of.
func (all traces) resembledBy(edited *part) (found []*part) {
	var origin *part
	if len(edited.origins) > 0 {
		origin = edited.origins[0]
	}
	id, label, kept := edited.identifier("id"), edited.label(), edited.sharedValues(origin)
	isRecognized, isCompared := origin != nil && origin.label() == label, map[*part]bool{}
	for _, t := range edited.valuesNotIn(origin, traceMember, nil) {
		for _, suspect := range all[t] {
			if isCompared[suspect] {
				continue
			}
			isCompared[suspect] = true
			// It must have most of the suspect's values, or half if it has kept none of its own, and neither of the two
			// may have a better counterpart.
			shared := edited.sharedValues(suspect)
			hasEnough := 2*shared > suspect.valueCount || 2*shared == suspect.valueCount && origin != nil && kept == 0
			if !hasEnough || shared <= suspect.keptCount || shared < kept {
				continue
			}
			if other := suspect.identifier("id"); (!identifies(other) || other == id) && (!isRecognized || suspect.label() == label) {
				found = append(found, suspect)
			}
		}
	}
	return found
}

// sharedValues counts the members other than zeros that two objects have in common. The other may be nil.
func (p *part) sharedValues(other *part) (count int) {
	if other == nil {
		return 0
	}
	if len(other.members) < len(p.members) {
		return other.sharedValues(p)
	}
	for _, member := range p.members {
		if other.has(member) && !member.isBlank() {
			count++
		}
	}
	return count
}

// valuesNotIn returns a trace for each member other than a zero that another object lacks. That may be nil.
func (p *part) valuesNotIn(other *part, kind traceKind, goType reflect.Type) (values []trace) {
	for _, member := range p.children {
		if p.isObject() && !other.has(member) && !member.isBlank() {
			values = append(values, trace{kind: kind, name: member.name, text: member.text, goType: goType})
		}
	}
	return values
}

// has reports whether the part is an object with an equal member.
func (p *part) has(member *part) bool {
	return p != nil && p.members[member.name] != nil && p.members[member.name].text == member.text
}
