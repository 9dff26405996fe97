package documents

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// roles drops the roles that it does not know, and is never empty.
type roles []string

func (r *roles) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*[]string)(r))
	for i, role := range *r {
		(*r)[i] = strings.ToLower(role)
	}
	if *r = slices.DeleteFunc(*r, func(role string) bool { return role == "owner" }); len(*r) == 0 {
		*r = roles{"viewer"}
	}
	return err
}

func TestAnAddedElementDoesNotHideADroppedOne(t *testing.T) {
	add := func(r *roles) { *r = append(*r, "editor") }
	checkEdit(t, `["owner"]`, add, "")
	checkEdit(t, `[]`, add, `["viewer","editor"]`)
	checkEdit(t, `["Admin"]`, add, `["Admin","editor"]`)
}

// shapes gives circles a width of 1, and has no width for dots.
type shapes []map[string]any

func (s *shapes) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*[]map[string]any)(s))
	for _, shape := range *s {
		if shape["kind"] == "dot" {
			delete(shape, "width")
		} else if shape["width"] == nil {
			shape["width"] = 1
		}
	}
	return err
}

func TestADefaultDoesNotHideTheUnknownFieldOfAnotherVariant(t *testing.T) {
	reverse := func(s *shapes) { slices.Reverse(*s) }
	checkEdit(t, `[{"kind":"dot","width":1},{"kind":"circle"}]`, reverse, "")
	checkEdit(t, `[{"kind":"dot"},{"kind":"circle"}]`, reverse, `[{"kind":"circle"},{"kind":"dot"}]`)
}

func TestNumbersThatRoundAlikeKeepTheirDigits(t *testing.T) {
	type point struct {
		N int
		X float64
	}
	const alike = `{"A":[{"N":1,"X":9007199254740993},{"N":2,"X":9007199254740992}],"T":1}`
	reverse := func(h *holder[[]point]) { slices.Reverse(h.A) }
	checkEdit(t, alike, reverse, `{"A":[{"N":2,"X":9007199254740992},{"N":1,"X":9007199254740993}],"T":1}`)
	checkEdit(t, alike, func(h *holder[[]point]) { h.A = h.A[1:] }, `{"A":[{"N":2,"X":9007199254740992}],"T":1}`)
	checkEdit(t, alike, func(h *holder[[]point]) { h.T = 2 }, strings.Replace(alike, `"T":1`, `"T":2`, 1))
	checkEdit(t, `{"A":[{"N":1,"X":1.50},{"N":2,"X":1.50}]}`, reverse, `{"A":[{"N":2,"X":1.50},{"N":1,"X":1.50}]}`)
	checkEdit(t, `{"A":[{"N":1,"X":3.0},{"N":2,"X":3}]}`, func(h *holder[[]point]) { h.A[0].N = 5 }, `{"A":[{"N":5,"X":3.0},{"N":2,"X":3}]}`)
	checkEdit(t, `[[0.100000001],[0.100000002,2]]`, func(d *[][]float32) { slices.Reverse(*d) }, `[[0.100000002,2],[0.100000001]]`)
	checkEdit(t, `[{"N":2,"M":9007199254740993},{"N":1,"M":9007199254740992}]`, func(d *tidy) { (*d)[0].N = 0 },
		`[{"N":0,"M":9007199254740992},{"N":2,"M":9007199254740993}]`)
	checkEdit(t, `[9007199254740993, 9007199254740992]`, func(d *[]int64) { slices.Reverse(*d) }, `[9007199254740992, 9007199254740993]`)
}

func TestANumberKeepsItsDigitsUnderANameInAnotherCase(t *testing.T) {
	checkEdit(t, `[{"n":1,"m":0.12345678901234567890}]`, func(d *[]entry) { (*d)[0].N = 2 }, `[{"n":2,"m":0.12345678901234567890}]`)
}

// state is true for "on" and "yes".
type state bool

func (s *state) UnmarshalText(text []byte) error {
	*s = string(text) == "on" || string(text) == "yes"
	return nil
}

func (s state) MarshalText() ([]byte, error) {
	return []byte(map[state]string{false: "off", true: "on"}[s]), nil
}

type lamp struct {
	ID    int `json:",omitempty"`
	N     int
	State state
}

// room only sets a default.
type room struct {
	Name  string
	Lamps []lamp
}

func (r *room) UnmarshalJSON(text []byte) error {
	type plain room
	r.Name = "hall"
	return json.Unmarshal(text, (*plain)(r))
}

func TestAnEnumInAnArrayKeepsAValueThatItDoesNotKnow(t *testing.T) {
	const stored = `[{"N":1,"State":"dim"}]`
	checkEdit(t, stored, func(d *[]lamp) { (*d)[0].N = 2 }, `[{"N":2,"State":"dim"}]`)
	checkEdit(t, stored, func(d *[]lamp) { *d = slices.Insert(*d, 0, lamp{State: true}) }, `[{"N":0,"State":"on"},{"N":1,"State":"dim"}]`)
	checkEdit(t, stored, func(d *[]lamp) { *d = append(*d, lamp{State: (*d)[0].State}) }, "")
	checkEdit(t, stored, func(d *[]lamp) { (*d)[0].State = true }, `[{"N":1,"State":"on"}]`)
}

func TestAnEnumInAnotherNotationPreventsNoEdit(t *testing.T) {
	checkEdit(t, `{"Lamps":[{"N":1,"State":"yes"}]}`, func(r *room) { r.Lamps[0].N = 2 }, `{"Lamps":[{"N":2,"State":"yes"}]}`)
}

// ranking sorts its lamps, and numbers them in that order.
type ranking []lamp

func (r *ranking) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*[]lamp)(r))
	slices.SortFunc(*r, func(a, b lamp) int { return a.N - b.N })
	for i := range *r {
		(*r)[i].ID = i + 1
	}
	return err
}

func TestIdentifiedElementsKeepUnknownFieldsWithinACustomDecoder(t *testing.T) {
	const first, second = `{"ID":1,"N":2,"State":"dim","x":1}`, `{"ID":2,"N":1,"State":"on","x":2}`
	const both = `[` + first + `,` + second + `]`
	checkEdit(t, `{"Lamps":`+both+`}`, func(r *room) { slices.Reverse(r.Lamps) }, `{"Lamps":[`+second+`,`+first+`]}`)
	checkEdit(t, `{"Lamps":`+both+`}`, func(r *room) { r.Lamps = r.Lamps[1:] }, `{"Lamps":[`+second+`]}`)
	checkEdit(t, `{"Lamps":[{"ID":1,"x":1}]}`, func(r *room) { r.Lamps[0].N = 3 }, `{"Lamps":[{"ID":1,"x":1,"N":3}]}`)
	checkEdit(t, `{"Lamps":[{"ID":1,"x":1},{"ID":1,"x":2}]}`, func(r *room) { r.Lamps[0].N = 3 }, `{"Lamps":[{"ID":1,"x":1,"N":3},{"ID":1,"x":2}]}`)
	checkEdit(t, both, func(r *ranking) { (*r)[0].N = 0 }, "")
	checkEdit(t, `[{"ID":2,"x":1},{"ID":1,"x":2}]`, func(r *ranking) { (*r)[1].N = 3 }, "")
}

func TestASiblingInAnotherOrderGetsNoUnknownField(t *testing.T) {
	siblings := [][]byte{[]byte(`[{"ID":2,"N":2},{"ID":1,"N":1}]`), []byte(`[{"ID":1,"N":1,"x":1},{"ID":2,"N":2}]`)}
	got, err := rewrite(siblings, func(all []ranking) (ranking, error) { return all[0], nil })
	// The decoder may have sorted the first sibling, or renumbered it.
	if !isRefusal(err) {
		t.Errorf("the resolution is %s (%v)", got, err)
	}
}

func TestAnEnumThatEncodingOmitsIsNotMoved(t *testing.T) {
	type states struct {
		Now, Before state `json:",omitempty"`
	}
	const stored = `{"Now":"dim","Before":"on"}`
	checkEdit(t, stored, func(s *states) { s.Before, s.Now = s.Now, true }, "")
	checkEdit(t, stored, func(s *states) { s.Now = true }, `{"Now":"on","Before":"on"}`)
}

// renamed prefers the former name of its field.
type renamed struct{ New int }

func (r *renamed) UnmarshalJSON(text []byte) error {
	var stored struct{ Old, New int }
	err := json.Unmarshal(text, &stored)
	r.New = cmp.Or(stored.Old, stored.New)
	return err
}

func TestAKeptFieldDoesNotUndoTheEdit(t *testing.T) {
	checkEdit(t, `{"Old":1}`, func(r *renamed) { r.New++ }, "")
}
