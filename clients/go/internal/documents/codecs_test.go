package documents

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

type entry struct {
	N    int
	M    float64         `json:",omitempty"`
	At   time.Time       `json:",omitzero"`
	Raw  json.RawMessage `json:",omitempty"`
	Size struct{ W int } `json:",omitzero"`
	Sub  []entry         `json:",omitempty"`
}

func byN(a, b entry) int { return cmp.Compare(a.N, b.N) }

// tidy sorts its entries, and drops the negative ones.
type tidy []entry

func (s *tidy) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*[]entry)(s))
	*s = slices.DeleteFunc(*s, func(e entry) bool { return e.N < 0 })
	slices.SortStableFunc(*s, byN)
	return err
}

type holder[T any] struct {
	A T   `json:",omitzero"`
	T int `json:",omitempty"`
}

// tidyHolder has a plain array that its own decoder tidies.
type tidyHolder struct {
	A []entry `json:",omitempty"`
	T int     `json:",omitempty"`
}

func (h *tidyHolder) UnmarshalJSON(text []byte) error {
	var decoded holder[tidy]
	err := json.Unmarshal(text, &decoded)
	h.A, h.T = decoded.A, decoded.T
	return err
}

// boxed decodes a T into an interface.
type boxed[T any] struct{ A any }

func (b *boxed[T]) UnmarshalJSON(text []byte) error {
	var decoded holder[T]
	err := json.Unmarshal(text, &decoded)
	b.A = decoded.A
	return err
}

type sortedOnEncoding []entry

func (s sortedOnEncoding) MarshalJSON() ([]byte, error) {
	return json.Marshal(slices.SortedFunc(slices.Values(s), byN))
}

// checkRoute edits the entry with N = 1 of an array that the type sorts. The layout has %s in place of the array.
func checkRoute[T any](t *testing.T, layout string, array func(*T) []entry) {
	t.Helper()
	edit := func(d *T) { array(d)[slices.IndexFunc(array(d), func(e entry) bool { return e.N == 1 })].M = 9 }
	unknown := fmt.Sprintf(layout, `[{"N":2,"x":2}, {"N":1,"x":1}]`)
	checkEdit(t, unknown, edit, "")
	checkEdit(t, unknown, func(*T) {}, unknown)
	checkEdit(t, fmt.Sprintf(layout, `[{"N":2,"M":3},{"N":1}]`), edit, fmt.Sprintf(layout, `[{"N":1,"M":9},{"N":2,"M":3}]`))
}

func TestACustomDecoderIsFoundOnEveryRoute(t *testing.T) {
	type promoted struct{ tidyHolder }
	type inner struct{ A tidy }
	type embedding struct{ inner }
	type tagged struct {
		inner `json:"I"`
	}
	checkRoute(t, `%s`, func(d *tidy) []entry { return *d })
	checkRoute(t, `{"A":%s}`, func(d *holder[tidy]) []entry { return d.A })
	checkRoute(t, `{"A":%s}`, func(d *holder[*tidy]) []entry { return *d.A })
	checkRoute(t, `{"A":%s}`, func(d *tidyHolder) []entry { return d.A })
	checkRoute(t, `{"A":%s}`, func(d *promoted) []entry { return d.A })
	checkRoute(t, `{"A":%s}`, func(d *embedding) []entry { return d.A })
	checkRoute(t, `{"I":{"A":%s}}`, func(d *tagged) []entry { return d.A })
	checkRoute(t, `{"A":%s}`, func(d *map[string]tidy) []entry { return (*d)["A"] })
	checkRoute(t, `{"A":%s}`, func(d *boxed[tidy]) []entry { return d.A.(tidy) })
	checkRoute(t, `{"A":%s}`, func(d *holder[sortedOnEncoding]) []entry { return d.A })
	checkRoute(t, `[{"A":%s}]`, func(d *[]*tidyHolder) []entry { return (*d)[0].A })
	checkRoute(t, `[%s]`, func(d *[1]tidy) []entry { return d[0] })
}

func TestAnArrayWithACustomDecoderIsRightOrRefused(t *testing.T) {
	edit := func(d *tidyHolder) { d.A[0].M = 9 }
	add := func(d *tidyHolder) { d.A = append(d.A, entry{N: 7}) }
	other := func(d *tidyHolder) { d.T = 1 }
	rows := []struct {
		stored string
		edit   func(*tidyHolder)
		want   string // empty if the edit is refused
	}{
		{`{"A":[{"N":1,"x":null}]}`, edit, `{"A":[{"N":1,"x":null,"M":9}]}`},
		{`{"A":[{"N":2,"Sub":[{"N":3,"Size":{"x":1}}]},{"N":1}]}`, edit, ""},
		{`{"A":[{"N":1,"x":1}]}`, add, `{"A":[{"N":1,"x":1},{"N":7}]}`},
		{`{"A":[{"N":1,"x":1}]}`, func(d *tidyHolder) { d.A = nil }, `{}`},
		{`{"A":[{"N":-1},{"N":1}]}`, edit, ""},
		{`{"A":[{"N":-1}]}`, add, ""},
		{`{"a":[{"N":-1}]}`, add, ""},
		{`{"A":[{"N":-1}]}`, other, `{"A":[{"N":-1}],"T":1}`},
		{`{"A":[ {"N":2,"x":2}, {"N":-1}, {"N":1} ]}`, other, `{"A":[ {"N":2,"x":2}, {"N":-1}, {"N":1} ],"T":1}`},
		{`{"A":[{"N":3,"M":3},{"N":1,"M":1},{"N":4,"M":3.0}]}`, other, `{"A":[{"N":3,"M":3},{"N":1,"M":1},{"N":4,"M":3.0}],"T":1}`},
		{`{"A":[{"N":2,"M":0.12345678901234567890},{"N":1}]}`, edit, `{"A":[{"N":1,"M":9},{"N":2,"M":0.12345678901234567890}]}`},
		{`{"A":[{"N":9007199254740993},{"N":9007199254740992}]}`, edit, `{"A":[{"N":9007199254740992,"M":9},{"N":9007199254740993}]}`},
		{`{"A":[],"x":1}`, add, `{"A":[{"N":7}],"x":1}`},
		{`{"A":[{"N":2},{"N":1}],"x":[{"y":1}]}`, edit, `{"A":[{"N":1,"M":9},{"N":2}],"x":[{"y":1}]}`},
		{
			`{"A":[{"N":2},{"n":1,"M":0,"Sub":[],"Size":{"W":0},"At":"0001-01-01T00:00:00Z"}]}`, edit,
			`{"A":[{"n":1,"M":9,"Sub":[],"Size":{"W":0},"At":"0001-01-01T00:00:00Z"},{"N":2}]}`,
		},
		{
			`{"A":[{"N":2,"Raw":[ {"y":1}, 2 ]},{"N":1,"At":"2020-01-01T00:00:00.000Z"}]}`, edit,
			`{"A":[{"N":1,"At":"2020-01-01T00:00:00.000Z","M":9},{"N":2,"Raw":[ {"y":1}, 2 ]}]}`,
		},
	}
	for _, row := range rows {
		checkEdit(t, row.stored, row.edit, row.want)
	}

	const nested = `[{"A":[{"N":2,"x":2}, {"N":1}],"T":1},{"T":2,"x":3}]`
	checkEdit(t, nested, func(d *[]tidyHolder) { (*d)[0].T = 5 }, `[{"A":[{"N":2,"x":2}, {"N":1}],"T":5},{"T":2,"x":3}]`)
	checkEdit(t, nested, func(d *[]tidyHolder) { slices.Reverse(*d) }, `[{"T":2,"x":3},{"A":[{"N":2,"x":2}, {"N":1}],"T":1}]`)
	checkEdit(t, nested, func(d *[]tidyHolder) { (*d)[0].A, (*d)[1].A = nil, (*d)[0].A }, `[{"T":1},{"T":2,"x":3,"A":[{"N":2,"x":2}, {"N":1}]}]`)
	checkEdit(t, nested, func(d *[]tidyHolder) { *d = (*d)[1:] }, "")
	checkEdit(t, `{"A":{"A":[{"N":-1}]}}`, func(d *holder[holder[tidy]]) { d.A.A = tidy{{N: 1}} }, "")

	type mixed struct {
		Plain []entry
		Tidy  tidy
	}
	checkEdit(t, `{"Plain":[{"N":1,"x":1}],"Tidy":[]}`, func(d *mixed) { d.Plain, d.Tidy = nil, d.Plain }, `{"Plain":null,"Tidy":[{"N":1,"x":1}]}`)
	checkEdit(t, `{"Plain":[{"N":1,"x":1}],"Tidy":[{"N":3},{"N":2}]}`, func(d *mixed) { d.Plain = nil }, `{"Plain":null,"Tidy":[{"N":3},{"N":2}]}`)
}

func TestALeafWithACustomDecoderPreventsNoEdit(t *testing.T) {
	const stored = `[{"N":1,"At":"2020-01-01T00:00:00Z","Raw":[ {"y":1} ],"x":1}]`
	checkEdit(t, stored, func(d *[]entry) { (*d)[0].N = 2 }, strings.Replace(stored, `"N":1`, `"N":2`, 1))
	checkEdit(t, stored, func(d *[]entry) { (*d)[0].Raw = []byte(`[2]`) }, strings.Replace(stored, `{"y":1}`, `2`, 1))
}

func TestAnOmittedStructIsNotOverwrittenWithItsUnknownFields(t *testing.T) {
	edit := func(e *entry) { e.Size.W = 1 }
	checkEdit(t, `{"N":1,"Size":{"W":0,"x":1}}`, edit, "")
	checkEdit(t, `{"N":1,"Size":{"W":0}}`, edit, `{"N":1,"Size":{"W":1}}`)
}

type event struct{ At time.Time }

// variants has elements of two types: an event, and an entry without its time.
type variants []any

func (v *variants) UnmarshalJSON(text []byte) error {
	var entries tidy
	err := json.Unmarshal(text, &entries)
	for _, e := range entries {
		if e.N == 0 {
			*v = append(*v, event{e.At})
		} else {
			*v = append(*v, entry{N: e.N})
		}
	}
	return err
}

func TestAFieldOfOneVariantIsUnknownToAnother(t *testing.T) {
	add := func(v *variants) { *v = append(*v, entry{N: 7}) }
	checkEdit(t, `[{"N":1},{"At":"2020-01-01T00:00:00Z"}]`, add, `[{"At":"2020-01-01T00:00:00Z"},{"N":1},{"N":7}]`)
	checkEdit(t, `[{"N":1,"At":"2020-01-01T00:00:00Z"},{}]`, add, "")
}

func TestSiblingsMustAgreeOnAnArrayThatTheTypeCannotHold(t *testing.T) {
	const first = `{"A":[{"N":2,"x":2},{"N":1}],"T":1}`
	for second, want := range map[string]string{
		`{"A":[{"N":2,"x":2},{"N":1}],"T":2}`: `{"A":[{"N":2,"x":2},{"N":1}],"T":2}`,
		`{"A":[{"N":2},{"N":1,"y":1}],"T":2}`: "",
		`{"A":[{"N":3}],"T":2}`:               "",
	} {
		got, err := rewrite([][]byte{[]byte(first), []byte(second)}, func(all []tidyHolder) (tidyHolder, error) { return all[1], nil })
		if string(got) != want || isRefusal(err) != (want == "") {
			t.Errorf("the resolution with %s is %s (%v), want %s", second, got, err, want)
		}
	}
}

func TestARefusalNamesThePathAndTheRemedy(t *testing.T) {
	type document = map[string]tidyHolder
	_, err := rewrite([][]byte{[]byte(`{"cart":{"A":[{"N":2},{"N":1,"x":1}]}}`)}, func(all []document) (document, error) {
		all[0]["cart"].A[0].N++
		return all[0], nil
	})
	if message := fmt.Sprint(err); !strings.Contains(message, `"/cart/A"`) || !strings.Contains(message, "json.RawMessage") {
		t.Errorf("the error is %v", err)
	}
}

// scrambled is shuffled, filtered and given defaults as its stored seed says.
type scrambled struct {
	Seed uint64
	A    []entry
	T    int
}

func (s *scrambled) UnmarshalJSON(text []byte) error {
	type plain scrambled
	err := json.Unmarshal(text, (*plain)(s))
	s.A = scramble(rand.New(rand.NewPCG(s.Seed, 0)), s.A)
	return err
}

func scramble(random *rand.Rand, entries []entry) []entry {
	switch random.IntN(6) {
	case 0:
		entries = slices.DeleteFunc(entries, func(entry) bool { return random.IntN(3) == 0 })
	case 1, 2:
		slices.SortFunc(entries, byN)
	case 3, 4:
		random.Shuffle(len(entries), func(i, j int) { entries[i], entries[j] = entries[j], entries[i] })
	}
	for i := range entries {
		entries[i].M = cmp.Or(entries[i].M, float64(random.IntN(2)))
		entries[i].Sub = scramble(random, entries[i].Sub)
	}
	return entries
}

func randomEntries(random *rand.Rand, depth int) string {
	var entries []string
	for range random.IntN(4) {
		members := fmt.Sprintf(`"N":%d`, random.IntN(3))
		if random.IntN(2) == 0 {
			members += fmt.Sprintf(`,"M":%d`, random.IntN(3))
		}
		if depth > 0 && random.IntN(3) == 0 {
			members += `,"Sub":` + randomEntries(random, depth-1)
		}
		if random.IntN(8) == 0 {
			// Raw shows the type which entry has the unknown field.
			members += fmt.Sprintf(`,"Raw":%d,"x":%[1]d`, random.Uint32())
		}
		entries = append(entries, "{"+members+"}")
	}
	return "[" + strings.Join(entries, ", ") + "]"
}

func editRandomly(random *rand.Rand, entries []entry) []entry {
	if len(entries) == 0 {
		return append(entries, entry{N: 7})
	}
	switch i := random.IntN(len(entries)); random.IntN(5) {
	case 0:
		entries[i].N++
	case 1:
		entries[i].Sub = editRandomly(random, entries[i].Sub)
	case 2:
		slices.Reverse(entries)
	case 3:
		return slices.Delete(entries, i, i+1)
	case 4:
		return slices.Insert(entries, i, entry{N: random.IntN(3)})
	}
	return entries
}

func TestRandomDecodersAndEditsAreRightOrRefused(t *testing.T) {
	outcomes := map[string]int{}
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 1))
		array := randomEntries(random, 2)
		// The document is an element of a plain array, which every update edits.
		const layout = `[{"Seed":%d,"A":%s,"T":%d,"y":1}]`
		stored := fmt.Sprintf(layout, seed, array, 0)
		var before, after []byte
		hasRemoved := false
		got, err := rewrite([][]byte{[]byte(stored)}, func(all [][]scrambled) ([]scrambled, error) {
			document := &all[0][0]
			before = encode(document.A)
			edits := random.IntN(3)
			if strings.Contains(array, `"x"`) {
				// Without an id, a removal and an insertion in its place are an edit of one entry.
				edits = min(edits, 1)
			}
			for range edits {
				count := countEntries(encode(document.A))
				document.A = editRandomly(random, document.A)
				hasRemoved = hasRemoved || countEntries(encode(document.A)) < count
			}
			document.T = 100
			after = encode(document.A)
			return all[0], nil
		})
		filtered := countEntries([]byte(array)) - countEntries(before)
		switch {
		case string(before) == string(after):
			outcomes["unchanged"]++
			if string(got) == fmt.Sprintf(layout, seed, array, 100) {
				continue
			}
		case isRefusal(err):
			outcomes["refused"]++
			continue
		case err == nil && filtered > 0:
			// The entries that the decoder drops go only with a removed one, and each unknown field is with its own.
			entries := parse[[]map[string]any](got)[0]["A"]
			if (hasRemoved || countEntries(got)-countEntries(after) == filtered) && slices.Equal(outline(entries, "Raw"), outline(entries, "x")) {
				continue
			}
		case err == nil:
			outcomes["edited"]++
			entries, want := parse[[]map[string]any](got)[0]["A"], outline(parse[any](after), "Raw")
			if slices.Equal(outline(entries, "Raw"), want) && slices.Equal(outline(entries, "x"), want) {
				continue
			}
		}
		t.Fatalf("seed %d: %s became %s (%v), but was edited to %s", seed, stored, got, err, after)
	}
	if len(outcomes) != 3 {
		t.Errorf("the outcomes are only %v", outcomes)
	}
}

func countEntries(text []byte) int { return strings.Count(string(text), `"N"`) }

// outline returns N and another field of each entry. An unchanged inner array keeps its stored order, so it sorts those.
func outline(entries any, name string) (lines []string) {
	list, _ := entries.([]any)
	for _, entry := range list {
		members := entry.(map[string]any)
		lines = append(lines, fmt.Sprint(members["N"], "/", members[name], slices.Sorted(slices.Values(outline(members["Sub"], name)))))
	}
	return lines
}
