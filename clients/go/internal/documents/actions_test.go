package documents

// Applies known actions both through a type and to the stored JSON itself, and compares the results.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

type good struct {
	ID          int `json:",omitempty"`
	N, Count    int
	Tag         string
	X, Y        float64
	State, Prev state
	At          time.Time
	Note        string `json:",omitempty"`
}

// sortedGoods sorts by N.
type sortedGoods []good

func (s *sortedGoods) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*[]good)(s))
	slices.SortStableFunc(*s, func(a, b good) int { return a.N - b.N })
	return err
}

// cleanedGoods replaces a good whose tag has capitals with a similar one.
type cleanedGoods []good

func (c *cleanedGoods) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*[]good)(c))
	for i := range *c {
		(*c)[i].Tag = strings.ToLower((*c)[i].Tag)
	}
	return err
}

type shop struct {
	Plain, Spare []good
	Sorted       sortedGoods
	Cleaned      cleanedGoods
	Map          map[string]good
	A, B         good
}

// trial is a document, both as its type holds it and as it is stored.
type trial struct {
	*rand.Rand
	isOrdinary bool // whether its goods differ, and its actions keep to the types without a decoder
	hasIDs     bool
	hasCopy    bool // whether the action has copied a good, which is new content in the type's notation
	serial     int
	typed      *shop
	stored     map[string]any
}

func pick[T any](r *trial, choices ...T) T { return choices[r.IntN(len(choices))] }

func (r *trial) storedGood(losses int) map[string]any {
	r.serial++
	n := r.serial
	if !r.isOrdinary {
		n = 1 + r.IntN(3)
	}
	g := map[string]any{"N": n, "Count": 1, "Tag": fmt.Sprint("t", n), "X": 1, "Y": 2, "State": "on", "Prev": "on", "At": "2020-01-01T00:00:00Z"}
	if r.hasIDs {
		g["ID"] = r.serial
	}
	for range losses {
		number := json.Number(pick(r, "9007199254740993", "9007199254740992", "0.10000000000000001", "0.1", "1.50", "0"))
		pick(r,
			func() { g["unknown"] = r.IntN(3) },
			func() { g[pick(r, "X", "Y")] = number },
			func() { g[pick(r, "X", "Y")] = nil },
			func() { g[pick(r, "State", "Prev")] = pick(r, "dim", "blink", "off") },
			func() { g["At"] = "2020-01-01T00:00:00.000+00:00" },
			func() { g["Tag"] = fmt.Sprint("T", n) },
			func() { g["Note"] = "" },
			func() { delete(g, "Count") },
		)()
	}
	return g
}

func (r *trial) generate() {
	losses := 1 + r.IntN(4)
	next := func() any { return r.storedGood(r.IntN(losses + 1)) }
	r.stored = map[string]any{"A": next(), "B": next(), "Map": map[string]any{"a": next(), "b": next()}, "unknown": true}
	for _, name := range []string{"Plain", "Spare", "Sorted", "Cleaned"} {
		var goods []any
		for range 1 + r.IntN(3) {
			goods = slices.Insert(goods, r.IntN(len(goods)+1), next())
		}
		r.stored[name] = goods
	}
}

// list returns an array that an action is about to change, in the order that the type shows.
func (r *trial) list() (name string, typed *[]good, stored []any) {
	if name = pick(r, "Plain", "Spare", "Sorted", "Cleaned"); r.isOrdinary {
		name = pick(r, "Plain", "Spare")
	}
	if stored = r.stored[name].([]any); name == "Sorted" {
		slices.SortStableFunc(stored, func(a, b any) int { return a.(map[string]any)["N"].(int) - b.(map[string]any)["N"].(int) })
	}
	lists := map[string]*[]good{"Plain": &r.typed.Plain, "Spare": &r.typed.Spare, "Sorted": (*[]good)(&r.typed.Sorted), "Cleaned": (*[]good)(&r.typed.Cleaned)}
	return name, lists[name], stored
}

// slot is a place in both forms of the document.
type slot struct {
	get func() (typed, stored any)
	set func(typed, stored any)
}

func (r *trial) goodSlot() slot {
	switch r.IntN(3) {
	case 0:
		name := pick(r, "A", "B")
		typed := map[string]*good{"A": &r.typed.A, "B": &r.typed.B}[name]
		return slot{func() (any, any) { return *typed, r.stored[name] }, func(t, s any) { *typed, r.stored[name] = t.(good), s }}
	case 1:
		return r.entrySlot(pick(r, "a", "b"))
	}
	_, typed, stored := r.list()
	i := r.IntN(len(stored))
	return slot{func() (any, any) { return (*typed)[i], stored[i] }, func(t, s any) { (*typed)[i], stored[i] = t.(good), s }}
}

func (r *trial) entrySlot(key string) slot {
	stored := r.stored["Map"].(map[string]any)
	return slot{func() (any, any) { return r.typed.Map[key], stored[key] }, func(t, s any) { r.typed.Map[key], stored[key] = t.(good), s }}
}

func (r *trial) fieldSlot(names ...string) slot {
	owner, name := r.goodSlot(), pick(r, names...)
	get := func() (any, any) {
		typed, stored := owner.get()
		return reflect.ValueOf(typed).FieldByName(name).Interface(), stored.(map[string]any)[name]
	}
	return slot{get, func(t, s any) {
		typed, stored := owner.get()
		edited := typed.(good)
		reflect.ValueOf(&edited).Elem().FieldByName(name).Set(reflect.ValueOf(t))
		stored.(map[string]any)[name] = s
		owner.set(edited, stored)
	}}
}

// distance counts the fields in which two goods differ, or else tells whether two values do.
func distance(a, b slot) (count int) {
	first, _ := a.get()
	second, _ := b.get()
	if _, isGood := first.(good); !isGood {
		return map[bool]int{true: 1}[first != second]
	}
	x, y := parse[map[string]any](encode(first)), parse[map[string]any](encode(second))
	for name, member := range x {
		if y[name] != member {
			count++
		}
	}
	return count
}

func swap(a, b slot) bool {
	typed, stored := a.get()
	isVisible := distance(a, b) > 0
	a.set(b.get())
	b.set(typed, stored)
	return isVisible
}

// An action reports whether the encodings show enough of it. Assigning a value that looks like the one in its place
// does not change them, and a copy that differs in one value is the same as setting that.
type action func(*trial) bool

var ordinaryActions = map[string]action{
	"set": func(r *trial) bool {
		pick(r,
			func() { r.fieldSlot("N", "Count").set(99, 99) },
			func() { r.fieldSlot("X", "Y").set(7.5, 7.5) },
			func() { r.fieldSlot("Note", "Tag").set("new", "new") },
			func() { r.fieldSlot("At").set(time.Unix(0, 0).UTC(), "1970-01-01T00:00:00Z") },
		)()
		return true
	},
	"insert": func(r *trial) bool {
		name, typed, stored := r.list()
		added, i := r.storedGood(0), pick(r, len(stored), r.IntN(len(stored)))
		added["Count"] = 5
		var g good
		must(0, json.Unmarshal(must(json.Marshal(added)), &g))
		*typed, r.stored[name] = slices.Insert(*typed, i, g), slices.Insert(stored, i, any(added))
		return true
	},
	"remove": func(r *trial) bool {
		name, typed, stored := r.list()
		i := r.IntN(len(stored))
		*typed, r.stored[name] = slices.Delete(*typed, i, i+1), slices.Delete(stored, i, i+1)
		return true
	},
	"reorder": func(r *trial) bool {
		_, typed, stored := r.list()
		before := string(encode(typed))
		r.Shuffle(len(stored), func(i, j int) {
			(*typed)[i], (*typed)[j], stored[i], stored[j] = (*typed)[j], (*typed)[i], stored[j], stored[i]
		})
		return before != string(encode(typed))
	},
}

var otherActions = map[string]action{
	"move a number": func(r *trial) bool {
		from, to := r.fieldSlot("X", "Y"), r.fieldSlot("X", "Y")
		isVisible := distance(from, to) > 0
		to.set(from.get())
		from.set(7.5, 7.5)
		return isVisible
	},
	"copy an enum": func(r *trial) bool {
		from, to := r.fieldSlot("State", "Prev"), r.fieldSlot("State", "Prev")
		isVisible := distance(from, to) > 0
		to.set(from.get())
		return isVisible
	},
	"swap numbers": func(r *trial) bool { return swap(r.fieldSlot("X"), r.fieldSlot("Y")) },
	"swap enums":   func(r *trial) bool { return swap(r.fieldSlot("State"), r.fieldSlot("Prev")) },
	"swap goods":   func(r *trial) bool { return swap(r.goodSlot(), r.goodSlot()) },
	"swap and edit goods": func(r *trial) bool {
		a, b := r.goodSlot(), r.goodSlot()
		isVisible := swap(a, b) && r.isOrdinary
		for _, place := range []slot{a, b} {
			typed, stored := place.get()
			edited := typed.(good)
			edited.Count, stored.(map[string]any)["Count"] = 99, 99
			place.set(edited, stored)
		}
		return isVisible
	},
	"move a good": func(r *trial) bool {
		from, source, stored := r.list()
		to, target, _ := r.list()
		i := r.IntN(len(stored))
		*target, r.stored[to] = append(*target, (*source)[i]), append(r.stored[to].([]any), stored[i])
		*source, r.stored[from] = slices.Delete(*source, i, i+1), slices.Delete(r.stored[from].([]any), i, i+1)
		return from != to
	},
	"copy a map entry": func(r *trial) bool {
		from, key := r.entrySlot("a"), pick(r, "b", "c")
		isVisible := key == "c" || distance(from, r.entrySlot(key)) > 1
		r.entrySlot(key).set(from.get())
		r.hasCopy = true
		return isVisible
	},
}

// data returns a decoded JSON value with each number as its exact fraction. Goods that look alike may exchange their
// notation, and a sorted array may be in any order, so outside ordinary trials it evens those out.
func (r *trial) data(value any) any {
	switch value := value.(type) {
	case json.Number:
		exact, _ := new(big.Rat).SetString(string(value))
		return json.Number(exact.String())
	case []any:
		for i := range value {
			value[i] = r.data(value[i])
		}
	case map[string]any:
		if sorted, isShop := value["Sorted"].([]any); isShop && !r.isOrdinary {
			n := func(g any) int { return int(must(g.(map[string]any)["N"].(json.Number).Int64())) }
			slices.SortStableFunc(sorted, func(a, b any) int { return n(a) - n(b) })
		}
		if at, isGood := value["At"].(string); isGood && (!r.isOrdinary || r.hasCopy) {
			value["At"] = must(time.Parse(time.RFC3339, at)).Unix()
			value["Note"], value["Count"] = cmp.Or(value["Note"], ""), cmp.Or[any](value["Count"], json.Number("0"))
		}
		for name := range value {
			value[name] = r.data(value[name])
		}
	}
	return value
}

func TestAnActionIsExactOrRefused(t *testing.T) {
	all := maps.Clone(ordinaryActions)
	maps.Copy(all, otherActions)
	for name, act := range all {
		exact := 0
		for seed := range uint64(150) {
			r := &trial{Rand: rand.New(rand.NewPCG(seed, 2)), isOrdinary: seed%2 == 0, hasIDs: seed%3 == 0}
			r.generate()
			stored, isVisible := must(json.Marshal(r.stored)), false
			result, err := rewrite([][]byte{stored}, func(shops []shop) (shop, error) {
				r.typed = &shops[0]
				isVisible = act(r)
				return shops[0], nil
			})
			mayRefuse := !r.isOrdinary || ordinaryActions[name] == nil
			if !isVisible || mayRefuse && isRefusal(err) {
				continue
			}
			wanted := must(json.Marshal(r.stored))
			if err != nil || !reflect.DeepEqual(r.data(parse[any](result)), r.data(parse[any](wanted))) {
				t.Errorf("%s, seed %d: %s became %s (%v), want %s", name, seed, stored, result, err, wanted)
				break
			}
			exact++
		}
		if exact == 0 {
			t.Errorf("%s never succeeds", name)
		}
	}
}
