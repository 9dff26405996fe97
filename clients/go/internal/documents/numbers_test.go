package documents

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// digits writes BIG as an integer that a float64 cannot hold, and NEAR as the one that it becomes.
var digits = strings.NewReplacer("BIG", "9007199254740993", "NEAR", "9007199254740992").Replace

// near is what a program holds after it has read BIG.
const near = 9007199254740992

type sample struct {
	ID int `json:",omitempty"`
	N  int `json:",omitempty"`
	X  float64
}

func TestARoundedNumberKeepsItsDigitsWhenItIsMovedOrCopied(t *testing.T) {
	type bill struct{ Open, Paid float64 }
	checkEdit(t, digits(`{"Open":BIG}`), func(b *bill) { b.Open, b.Paid = 0, b.Open }, digits(`{"Open":0,"Paid":BIG}`))
	checkEdit(t, digits(`{"Open":BIG}`), func(b *bill) { b.Paid = b.Open }, digits(`{"Open":BIG,"Paid":BIG}`))
	checkEdit(t, digits(`{"Open":BIG}`), func(b *bill) { b.Open, b.Paid = 0, 5 }, `{"Open":0,"Paid":5}`)
	checkEdit(t, `{"Open":1.50}`, func(b *bill) { b.Paid = b.Open }, `{"Open":1.50,"Paid":1.5}`)
	checkEdit(t, digits(`[BIG,5]`), func(d *[]float64) { *d = append(*d, near) }, digits(`[BIG,5,BIG]`))
	checkEdit(t, digits(`[5,BIG]`), func(d *[]float64) { *d = slices.Insert(*d, 0, near) }, digits(`[BIG,5,BIG]`))
	checkEdit(t, digits(`[5,BIG]`), func(d *[]float64) { (*d)[0] = near }, digits(`[BIG,BIG]`))
	checkEdit(t, digits(`[5,BIG]`), func(d *[]float64) { *d = []float64{near, near, near} }, digits(`[BIG,BIG,BIG]`))
	checkEdit(t, digits(`[{"ID":1,"X":BIG}]`), func(d *[]sample) { *d = slices.Insert(*d, 0, sample{ID: 2, X: near}) }, digits(`[{"ID":2,"X":BIG},{"ID":1,"X":BIG}]`))
	checkEdit(t, digits(`{"A":[{"N":2,"M":BIG},{"N":3}]}`), func(d *holder[tidy]) { d.A[1].M = near }, digits(`{"A":[{"N":2,"M":BIG},{"N":3,"M":BIG}]}`))
	checkEdit(t, digits(`{"A":[{"N":3,"M":BIG},{"N":2}]}`), func(d *holder[tidy]) { d.T = int(d.A[1].M) }, "")
}

func TestDigitsGoWithTheirNumberToAnotherElement(t *testing.T) {
	stored := digits(`[{"ID":1,"X":BIG},{"ID":2,"X":5}]`)
	checkEdit(t, stored, func(d *[]sample) { (*d)[0].X, (*d)[1].X = 5, near }, digits(`[{"ID":1,"X":5},{"ID":2,"X":BIG}]`))
	checkEdit(t, stored, func(d *[]sample) { (*d)[0] = sample{ID: 3, X: near} }, digits(`[{"ID":3,"X":BIG},{"ID":2,"X":5}]`))
	checkEdit(t, digits(`[{"N":1,"X":BIG}]`), func(d *[]sample) { *d = []sample{{N: 2, X: near}, {N: 3}} }, digits(`[{"N":2,"X":BIG},{"N":3,"X":0}]`))
}

func TestMapEntriesDoNotExchangeDigits(t *testing.T) {
	type samples = map[string]sample
	plain := digits(`{"a":BIG,"b":NEAR}`)
	checkEdit(t, plain, func(m *map[string]float64) { (*m)["a"], (*m)["b"] = (*m)["b"], (*m)["a"] }, plain)
	stored := digits(`{"a":{"N":1,"X":BIG},"b":{"N":2,"X":NEAR}}`)
	checkEdit(t, stored, func(m *samples) { (*m)["a"], (*m)["b"] = (*m)["b"], (*m)["a"] }, "")
	checkEdit(t, stored, func(m *samples) { (*m)["a"] = (*m)["b"] }, "")
	checkEdit(t, stored, func(m *samples) { (*m)["b"] = (*m)["a"] }, "")
	checkEdit(t, stored, func(m *samples) { *m = samples{"a": (*m)["b"]} }, "")
	checkEdit(t, stored, func(d *struct{ A, B sample }) { d.A, d.B = d.B, d.A }, "")
	checkEdit(t, stored, func(m *samples) { (*m)["a"] = sample{N: 3, X: near} }, strings.Replace(stored, `"N":1`, `"N":3`, 1))
	checkEdit(t, stored, func(m *samples) { delete(*m, "b") }, digits(`{"a":{"N":1,"X":BIG}}`))
}

func TestOrdinaryEditsKeepDigits(t *testing.T) {
	const stored = `[0.30000000000000004,1.50,3.0]`
	checkEdit(t, stored, func(d *[]float32) { *d = append(*d, 1.5) }, `[0.30000000000000004,1.50,3.0,1.5]`)
	checkEdit(t, stored, func(d *[]float32) { slices.Reverse(*d) }, `[3.0,1.50,0.30000000000000004]`)
	checkEdit(t, stored, func(d *[]float32) { *d = append((*d)[1:], 4) }, `[1.50,3.0,4]`)
	checkEdit(t, stored, func(d *[]float32) { (*d)[0]++ }, `[1.3,1.50,3.0]`)
	checkEdit(t, `[{"N":2,"M":3.0},{"N":1}]`, func(d *tidy) { *d = append(*d, entry{N: 3, M: 3}) }, `[{"N":1},{"N":2,"M":3.0},{"N":3,"M":3}]`)
}

func TestASiblingInAnotherOrderGetsNoDigits(t *testing.T) {
	first := digits(`[{"N":2,"M":NEAR},{"N":1,"M":5}]`)
	siblings := [][]byte{[]byte(first), []byte(digits(`[{"N":1,"M":BIG},{"N":2,"M":7}]`))}
	got, err := rewrite(siblings, func(all []tidy) (tidy, error) { return all[0], nil })
	if string(got) != first {
		t.Errorf("the resolution is %s (%v)", got, err)
	}
}

// team drops all members but "admin", and always has that one.
type team []struct {
	Name string
	N    int `json:",omitempty"`
}

func (m *team) UnmarshalJSON(text []byte) error {
	type plain team
	var stored plain
	err := json.Unmarshal(text, &stored)
	*m = team{{Name: "admin", N: 1}}
	for _, member := range stored {
		if member.Name == "admin" {
			(*m)[0] = member
		}
	}
	return err
}

func TestAnAddedElementGetsNoFieldsOfASimilarOne(t *testing.T) {
	edit := func(m *team) { (*m)[0].N = 2 }
	checkEdit(t, `[{"Name":"Admin","x":1}]`, edit, "")
	checkEdit(t, `[{"Name":"admin ","x":1}]`, edit, "")
	checkEdit(t, `[{"Name":"","x":1}]`, edit, "")
	checkEdit(t, `[{"Name":"admin","x":1}]`, edit, `[{"Name":"admin","x":1,"N":2}]`)
	checkEdit(t, `[{"Name":"Admin"}]`, edit, "")
}

func TestAnIntegerGetsNoFractionFromARoundedNumber(t *testing.T) {
	type bill struct {
		Amount float64
		Whole  int64
	}
	checkEdit(t, `{"Amount":12345678901234567.89}`, func(b *bill) { b.Whole = int64(b.Amount) }, "")
	checkEdit(t, `{"Amount":1.50}`, func(b *bill) { b.Whole = 12345678901234568 }, `{"Amount":1.50,"Whole":12345678901234568}`)
}
