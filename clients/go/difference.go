package merganser

// An update applies the difference between the encodings before and after the edit to the stored text. Stored data that
// the caller's type loses stays with its value, or goes when the edit overwrites or removes that. If the encodings leave
// open which value that is, or the result does not read back as edited, the update is refused.

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// sibling is a stored value, and the encoding of what the caller's type has made of it.
type sibling struct{ stored, before string }

// applyDifference returns the text to store for the encoding after an edit of the siblings.
func applyDifference(goType reflect.Type, siblings []sibling, after string) (string, error) {
	if !slices.ContainsFunc(siblings, func(s sibling) bool { return s.stored != s.before }) {
		return after, nil
	}
	edited, left := parse(after, goType), traces{}
	for _, s := range siblings {
		before := parse(s.before, goType)
		before.pair(parse(s.stored, nil))
		if err := before.match(edited); err != nil {
			return "", err
		}
	}
	for _, before := range edited.origins {
		if err := left.collect(before, false); err != nil {
			return "", err
		}
	}
	if err := left.check(edited, false); err != nil {
		return "", err
	}
	result := edited.render()
	// What the type has dropped may change how its decoder reads the rest.
	if read := recode(goType, result); read != after {
		wanted := parse(cmp.Or(recode(goType, after), "null"), nil)
		if differing := wanted.firstDifference(parse(cmp.Or(read, "null"), nil)); differing != nil {
			return "", differing.refusal()
		}
	}
	return result, nil
}

// render returns the text to store for a part after the edit.
func (p *part) render() string {
	// Of siblings, the one that the edit has changed least gives a value.
	slices.SortStableFunc(p.origins, func(a, b *part) int { return b.unchangedLevels() - a.unchangedLevels() })
	if len(p.origins) > 0 && p.origins[0].text == p.text {
		addsData := func(other *part) bool { return other.loss != loss{} && other.loss != p.origins[0].loss }
		if p.isScalar() || !slices.ContainsFunc(p.origins, addsData) {
			return p.origins[0].stored.text
		}
	}
	switch {
	case p.isObject():
		return "{" + strings.Join(p.renderMembers(), ",") + "}"
	case p.isArray():
		var elements []string
		for _, element := range p.children {
			elements = append(elements, element.render())
		}
		return "[" + strings.Join(elements, ",") + "]"
	}
	return p.text
}

func (p *part) renderMembers() (members []string) {
	isDone, added := map[string]bool{}, map[string]string{}
	for _, origin := range p.origins {
		for _, before := range origin.children {
			switch member := p.members[before.name]; {
			case !origin.isObject() || isDone[before.name]:
				continue
			case before.isAdded:
				added[before.name] = before.text
				continue
			case member != nil:
				members = append(members, before.stored.rawName+":"+member.render())
			case before.text == "":
				members = append(members, before.stored.rawName+":"+before.stored.text)
			}
			isDone[before.name] = true
		}
	}
	for _, member := range p.children {
		if !isDone[member.name] && added[member.name] != member.text {
			members = append(members, member.rawName+":"+member.render())
		}
	}
	return members
}

// unchangedLevels counts how many of the part and those around it the edit has left as they were.
func (p *part) unchangedLevels() (count int) {
	for ; p != nil && p.isUnchanged(); p = p.parent {
		count++
	}
	return count
}

// firstDifference returns the first place at which another tree differs, apart from the order of members, or nil.
func (p *part) firstDifference(other *part) *part {
	if other != nil && p.text == other.text {
		return nil
	}
	if other == nil || p.isScalar() || p.text[0] != other.text[0] || len(p.children) != len(other.children) {
		return p
	}
	for i, child := range p.children {
		counterpart := other.children[i]
		if p.isObject() {
			child, counterpart = p.members[child.name], other.members[child.name]
		}
		if differing := child.firstDifference(counterpart); differing != nil {
			return differing
		}
	}
	return nil
}

func (p *part) refusal() error {
	return errorf(ErrInvalidValue, "the type does not hold all that is stored at %q, and the edit could lose or misplace the rest; "+
		"add the missing fields, use json.Number or json.RawMessage there, or send a patch", cmp.Or(p.path(), "/"))
}
