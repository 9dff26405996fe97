package documents

import (
	"slices"
	"strings"
	"testing"
)

func TestUnknownFieldsStay(t *testing.T) {
	type item struct {
		ID int `json:"id"`
		N  int `json:"n"`
	}
	type list struct {
		Title string `json:",omitempty"`
		Done  bool   `json:"done"`
		Items []item `json:"items,omitempty"`
	}
	const items = `{"items":[{"id":1,"n":1,"x":"a"},{"id":2,"n":1,"x":"b"}]}`
	rows := []struct {
		stored string
		edit   func(*list)
		want   string
	}{
		{`{"x":1.50,"title":"a"}`, func(l *list) { l.Title = "b" }, `{"x":1.50,"title":"b"}`},
		{`{"x":1.50,"title":"a"}`, func(l *list) { l.Title = "" }, `{"x":1.50}`},
		{`{"items":[]}`, func(l *list) { l.Done = true }, `{"items":[],"done":true}`},
		{items, func(l *list) { slices.Reverse(l.Items) }, `{"items":[{"id":2,"n":1,"x":"b"},{"id":1,"n":1,"x":"a"}]}`},
		{items, func(l *list) { l.Items = []item{{2, 5}} }, `{"items":[{"id":2,"n":5,"x":"b"}]}`},
		{items, func(l *list) { l.Items = []item{{3, 5}} }, `{"items":[{"id":3,"n":5}]}`},
		{items, func(l *list) { l.Items = []item{{3, 1}} }, ""},
		{items, func(l *list) { l.Items = l.Items[1:] }, `{"items":[{"id":2,"n":1,"x":"b"}]}`},
	}
	for _, row := range rows {
		checkEdit(t, row.stored, row.edit, row.want)
	}

	siblings := [][]byte{[]byte(`{"done":false,"x":1}`), []byte(`{"done":true,"y":2}`)}
	got, err := rewrite(siblings, func(lists []list) (list, error) { return lists[1], nil })
	if string(got) != `{"done":true,"y":2,"x":1}` {
		t.Errorf("the resolution is %s (%v)", got, err)
	}
	siblings = [][]byte{[]byte(`{"items":[{"id":1,"n":1,"x":1}]}`), []byte(`{"items":[{"id":2,"n":1},{"id":1,"n":2,"x":2,"y":2}]}`)}
	got, err = rewrite(siblings, func(lists []list) (list, error) { return lists[1], nil })
	if string(got) != `{"items":[{"id":2,"n":1},{"id":1,"n":2,"x":2,"y":2}]}` {
		t.Errorf("the resolution is %s (%v)", got, err)
	}
}

func TestAResolutionPrefersTheSiblingThatItEquals(t *testing.T) {
	type list struct {
		T     int `json:",omitempty"`
		Items []struct{ N int }
	}
	rows := []struct {
		first, second string
		edit          func(*list) // of the second
		want          string
	}{
		{`{"Items":[{"N":1,"x":"a"}]}`, `{"Items":[{"N":2,"x":"b"}]}`, func(*list) {}, `{"Items":[{"N":2,"x":"b"}]}`},
		{`{"T":1,"Items":[{"N":1,"x":"a"}]}`, `{"T":2,"Items":[{"N":1,"x":"b"}]}`, func(*list) {}, `{"T":2,"Items":[{"N":1,"x":"b"}]}`},
		{`{"Items":[{"N":1,"x":"a"}]}`, `{"Items":[{"N":2,"x":"b"}]}`, func(l *list) { l.T = 3 }, `{"Items":[{"N":2,"x":"b"}],"T":3}`},
		{`{"Items":[{"N":1,"x":"a"}]}`, `{"Items":[{"N":2,"x":"b"}]}`, func(l *list) { l.Items[0].N = 3 }, `{"Items":[{"N":3,"x":"a"}]}`},
	}
	for _, row := range rows {
		got, err := rewrite([][]byte{[]byte(row.first), []byte(row.second)}, func(lists []list) (list, error) {
			row.edit(&lists[1])
			return lists[1], nil
		})
		if string(got) != row.want {
			t.Errorf("%s and %s became %s (%v), want %s", row.first, row.second, got, err, row.want)
		}
	}
}

func TestAChangedIDLosesNoUnknownField(t *testing.T) {
	type item struct {
		ID, N int
		P     *struct{ N int } `json:",omitempty"`
	}
	type document struct {
		I []item          `json:",omitempty"`
		O *item           `json:",omitempty"`
		M map[string]item `json:",omitempty"`
	}
	set := func(items ...item) func(*document) { return func(d *document) { d.I = items } }
	const zero = `{"I":[{"ID":0,"N":1,"x":1}]}`
	rows := []struct {
		stored string
		edit   func(*document)
		want   string // empty if the edit is refused
	}{
		{zero, set(item{ID: 7, N: 1}), ""},
		{zero, set(item{ID: 7, N: 4}), ""},
		{zero, set(item{N: 4}), `{"I":[{"ID":0,"N":4,"x":1}]}`},
		{`{"I":[{"ID":0,"N":1,"x":1},{"ID":5,"N":2}]}`, set(item{ID: 5, N: 2}, item{N: 3}), ""},
		{`{"O":{"ID":1,"N":1,"x":1}}`, func(d *document) { d.O.ID = 2 }, ""},
		{`{"M":{"a":{"ID":1,"N":1,"x":1}}}`, func(d *document) { d.M["a"] = item{ID: 2, N: 1} }, ""},
		{`{"I":[{"ID":1,"N":1,"x":1}]}`, set(item{ID: 2, N: 1}), ""},
		{`{"I":[{"ID":1,"N":1,"P":{"N":1,"x":1}}]}`, func(d *document) { d.I[0].ID = 2 }, ""},
		{`{"I":[{"ID":1,"N":1,"x":1},{"ID":2,"N":2,"x":2}]}`, set(item{ID: 1, N: 2}), ""},
		{`{"I":[{"ID":1,"N":1}],"x":1}`, set(item{ID: 2, N: 1}), `{"I":[{"ID":2,"N":1}],"x":1}`},
	}
	for _, row := range rows {
		checkEdit(t, row.stored, row.edit, row.want)
	}
}

func TestAGoArrayOfAnotherLengthLosesNothing(t *testing.T) {
	edit := func(d *struct{ A [2]struct{ N int } }) { d.A[0].N = 9 }
	checkEdit(t, `{"A":[{"N":1,"x":"a"}]}`, edit, "")
	checkEdit(t, `{"A":[{"N":1,"x":"a"},{"N":2},{"N":3}]}`, edit, "")
	checkEdit(t, `{"A":[1,2,3]}`, func(d *holder[[2]int]) { d.T = 4 }, `{"A":[1,2,3],"T":4}`)
}

func TestAMoveLosesNoUnknownField(t *testing.T) {
	type card struct {
		ID   int    `json:"id,omitempty"`
		N    int    `json:"n"`
		Done bool   `json:"done,omitempty"`
		Name string `json:"name,omitempty"`
	}
	type board struct {
		Todo, Done []card
		Columns    [][]card
		A, B       *card
	}
	move := func(b *board) { b.Todo, b.Done = nil, b.Todo }
	moveAndEdit := func(b *board) { b.Todo[0].N++; move(b) }
	// This edits all cards of the first column, and moves the first of them to the second column.
	editAndShift := func(b *board) {
		for i := range b.Columns[0] {
			b.Columns[0][i].N += 10
		}
		b.Columns[0], b.Columns[1] = b.Columns[0][1:], append(b.Columns[1], b.Columns[0][0])
	}
	replaceFirst := func(b *board) { b.Todo = append(b.Todo[1:], card{N: 3, Name: "c"}) }
	rows := []struct {
		stored string
		edit   func(*board)
		want   string // empty if the edit is refused
	}{
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, move, `{"Todo":null,"Done":[{"id":1,"n":1,"x":"a"}]}`},
		{`{"Todo":[{"n":1,"x":"a"}]}`, move, `{"Todo":null,"Done":[{"n":1,"x":"a"}]}`},
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, moveAndEdit, `{"Todo":null,"Done":[{"id":1,"n":2,"x":"a"}]}`},
		{`{"Todo":[{"n":1,"x":"a"}]}`, moveAndEdit, ""},
		{`{"Columns":[[{"id":1,"n":1,"x":"a"}],[]]}`, func(b *board) { b.Columns[0], b.Columns[1] = nil, append(b.Columns[0], card{ID: 2}) }, `{"Columns":[null,[{"id":1,"n":1,"x":"a"},{"id":2,"n":0}]]}`},
		{`{"A":{"id":1,"x":"a"},"B":{"id":2,"x":"b"}}`, func(b *board) { b.A, b.B = b.B, b.A }, `{"A":{"id":2,"x":"b"},"B":{"id":1,"x":"a"}}`},
		{`{"Todo":[{"id":1,"done":false}]}`, move, `{"Todo":null,"Done":[{"id":1,"done":false}]}`},
		{`{"Todo":[{"id":1}]}`, func(b *board) { b.Todo[0].Done = true; move(b) }, `{"Todo":null,"Done":[{"id":1,"done":true}]}`},
		{`{"Todo":[{"id":1,"n":1}],"x":1}`, move, `{"Todo":null,"x":1,"Done":[{"id":1,"n":1}]}`},
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, func(b *board) { b.Todo, b.Done = nil, []card{{ID: 2}} }, `{"Todo":null,"Done":[{"id":2,"n":0}]}`},
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, func(b *board) { b.Done = b.Todo }, `{"Todo":[{"id":1,"n":1,"x":"a"}],"Done":[{"id":1,"n":1,"x":"a"}]}`},
		{`{"Columns":[[{"n":1,"x":"a"}],[]]}`, editAndShift, ""},
		{`{"Columns":[[{"n":1,"x":"a"}],[{"n":2}]]}`, editAndShift, ""},
		{`{"Columns":[[{"n":1,"x":"a"},{"n":2}],[]]}`, editAndShift, ""},
		{`{"Columns":[[{"n":1,"x":"a"},{"n":2,"x":"a"}],[]]}`, editAndShift, ""},
		{`{"Columns":[[{"n":1,"name":"a","x":"a"}],[{"n":2}]]}`, func(b *board) { b.Columns[0][0].Name = "b"; editAndShift(b) }, ""},
		{`{"Todo":[{"n":1,"x":"a"}]}`, func(b *board) { b.Todo[0].Done = true; move(b) }, ""},
		{`{"Todo":[{"n":1,"x":"a"},{"n":2}]}`, func(b *board) { b.Todo[0].N = 3; slices.Reverse(b.Todo) }, ""},
		{`{"Todo":[{"name":"a","x":"a"},{"n":2}]}`, replaceFirst, ""},
		{`{"Todo":[{"n":1,"x":"a"},{"n":2}]}`, func(b *board) { b.Todo, b.Done = nil, b.Todo[1:] }, `{"Todo":null,"Done":[{"n":2}]}`},
		{`{"Columns":[[{"n":1,"x":"a"}],[]]}`, func(b *board) { b.Columns[0][0].N++; b.Columns[1] = []card{{N: 5}} }, `{"Columns":[[{"n":2,"x":"a"}],[{"n":5}]]}`},
		{`{"A":{"id":1,"done":false,"x":"a"}}`, func(b *board) { b.A.Done = true }, `{"A":{"id":1,"done":true,"x":"a"}}`},
	}
	for _, row := range rows {
		checkEdit(t, row.stored, row.edit, row.want)
	}
}

func TestUnknownFieldsStayOnTheirObject(t *testing.T) {
	type price struct{ N int }
	type node struct {
		ID      int    `json:",omitempty"`
		Name    string `json:",omitempty"`
		Text    string `json:",omitempty"`
		N       int    `json:",omitempty"`
		Price   *price `json:",omitempty"`
		Items   []node `json:",omitempty"`
		Replies []node `json:",omitempty"`
	}
	set := func(items ...node) func(*node) { return func(n *node) { n.Items = items } }
	const (
		lines    = `{"Items":[{"ID":1,"Price":{"N":1,"cur":"EUR"}},{"ID":2,"Price":{"N":2,"cur":"USD"}}]}`
		named    = `{"Items":[{"Name":"a","N":1,"x":"a"},{"Name":"b","N":2,"x":"b"}]}`
		numbered = `{"Items":[{"N":1,"x":"a"},{"N":2,"x":"b"}]}`
		alike    = `{"Items":[{"N":1,"x":"a"},{"N":1,"x":"b"}]}`
		thread   = `{"Text":"r","Replies":[{"Text":"a","x":1},{"Text":"b"}]}`
	)
	rows := []struct {
		stored string
		edit   func(*node)
		want   string // empty if the edit is refused
	}{
		{`{"Items":[{"ID":1,"Price":{"N":1,"cur":"EUR"}}]}`, set(node{ID: 2, Price: &price{5}}), `{"Items":[{"ID":2,"Price":{"N":5}}]}`},
		{lines, set(node{ID: 2, Price: &price{5}}), `{"Items":[{"ID":2,"Price":{"N":5,"cur":"USD"}}]}`},
		{lines, func(n *node) { n.Items[0].Price.N += 2; n.Items[1].Price.N += 2 }, `{"Items":[{"ID":1,"Price":{"N":3,"cur":"EUR"}},{"ID":2,"Price":{"N":4,"cur":"USD"}}]}`},
		{lines, func(n *node) { n.Items[0].Price.N++ }, `{"Items":[{"ID":1,"Price":{"N":2,"cur":"EUR"}},{"ID":2,"Price":{"N":2,"cur":"USD"}}]}`},
		{lines, func(n *node) { n.Items[0].Price, n.Items[1].Price = n.Items[1].Price, &price{3} }, ""},
		{lines, func(n *node) { n.Items[0].Price, n.Items[1].Price = nil, n.Items[0].Price }, ""},
		{lines, func(n *node) { n.Items, n.Replies = nil, n.Items }, strings.Replace(lines, "Items", "Replies", 1)},
		{thread, func(n *node) { n.Replies = n.Replies[1:] }, `{"Text":"r","Replies":[{"Text":"b"}]}`},
		{thread, func(n *node) { n.Text, n.Replies = "s", nil }, `{"Text":"s"}`},
		{`{"Items":[` + thread + `]}`, func(n *node) { n.Items[0].Replies = nil }, `{"Items":[{"Text":"r"}]}`},
		{named, set(node{Name: "b", N: 2}, node{Name: "c", N: 1}), ""},
		{named, set(node{Name: "c", N: 1}, node{Name: "b", N: 2}), `{"Items":[{"Name":"c","N":1,"x":"a"},{"Name":"b","N":2,"x":"b"}]}`},
		{named, set(node{Name: "b", N: 4}), `{"Items":[{"Name":"b","N":4,"x":"b"}]}`},
		{numbered, set(node{N: 4}), ""},
		{numbered, set(node{N: 1}, node{N: 4}, node{N: 5}), ""},
		{numbered, set(node{N: 2}), `{"Items":[{"N":2,"x":"b"}]}`},
		{numbered, set(node{N: 3}, node{N: 4}), `{"Items":[{"N":3,"x":"a"},{"N":4,"x":"b"}]}`},
		{numbered, set(node{ID: 7, N: 1}, node{ID: 8, N: 2}), `{"Items":[{"N":1,"x":"a","ID":7},{"N":2,"x":"b","ID":8}]}`},
		{alike, set(node{N: 1}), ""},
		{alike, set(node{N: 5}, node{N: 1}), `{"Items":[{"N":5,"x":"a"},{"N":1,"x":"b"}]}`},
		{`{"Items":[{"N":1,"x":"a"}],"Replies":[{"N":2}]}`, func(n *node) { n.Items, n.Replies = n.Replies, n.Items }, ""},
		{`{"Items":[{"N":1,"x":"a"}],"Replies":[{"N":2}]}`, func(n *node) { n.Items, n.Replies = nil, []node{{N: 3}} }, ""},
		{`{"Items":[{"N":1},{"N":2}],"x":1}`, set(node{N: 4}), `{"Items":[{"N":4}],"x":1}`},
	}
	for _, row := range rows {
		checkEdit(t, row.stored, row.edit, row.want)
	}

	type line struct {
		ID    int `json:"id"`
		Price price
	}
	replace := func(lines *[]line) { *lines = []line{{2, price{5}}} }
	checkEdit(t, `[{"id":1,"Price":{"N":1,"cur":"EUR"}}]`, replace, `[{"id":2,"Price":{"N":5}}]`)
	checkEdit(t, `[{"id":1,"Price":{"N":1,"cur":"EUR"}},{"id":2,"Price":{"N":2,"cur":"USD"}}]`, replace, `[{"id":2,"Price":{"N":5,"cur":"USD"}}]`)
	checkEdit(t, `{"a":{"N":1,"x":"a"},"b":{"N":2,"x":"b"}}`, func(m *map[string]price) { *m = map[string]price{"b": {4}} }, "")
	const entries = `{"a":{"N":1,"x":1},"b":{"N":2}}`
	checkEdit(t, entries, func(m *map[string]price) { *m = map[string]price{"b": {5}} }, "")
	checkEdit(t, entries, func(m *map[string]price) { (*m)["c"] = price{1} }, `{"a":{"N":1,"x":1},"b":{"N":2},"c":{"N":1}}`)
	checkEdit(t, entries, func(m *map[string]price) { delete(*m, "a") }, `{"b":{"N":2}}`)
	checkEdit(t, entries, func(m *map[string]price) { (*m)["a"], (*m)["b"] = price{3}, price{4} }, `{"a":{"N":3,"x":1},"b":{"N":4}}`)
}

func TestAnOmittedFieldDoesNotPreventAMove(t *testing.T) {
	type labels struct {
		Tags []string `json:"tags,omitempty"`
	}
	type card struct {
		labels
		ID     int  `json:"id"`
		Done   bool `json:"done,omitempty"`
		Points int  `json:",omitzero"`
		Size   struct {
			Width int
		} `json:"size,omitzero"`
		Secret bool `json:"-"`
		hidden bool
	}
	type board map[string][]*card
	for _, members := range []string{
		`"done":false`, `"tags":[ ],"points":0`, `"tags":null,"size":{}`,
		`"done":false,"x":false`, `"size":{"Width":0,"x":1}`, `"Secret":false`, `"hidden":false`,
	} {
		stored := `{"Todo":[{"id":1,` + members + `}]}`
		checkEdit(t, stored, func(b *board) { *b = board{"Done": (*b)["Todo"]} }, strings.Replace(stored, "Todo", "Done", 1))
	}
}

func TestTheSurplusOfASiblingIsNotDropped(t *testing.T) {
	type document struct{ A [1]struct{ ID, N int } }
	siblings := [][]byte{[]byte(`{"A":[{"ID":1,"N":1},{"ID":2,"N":1}]}`), []byte(`{"A":[{"ID":1,"N":2,"y":1}]}`)}
	got, err := rewrite(siblings, func(all []document) (document, error) {
		all[0].A[0].N = 7
		return all[0], nil
	})
	if !isRefusal(err) {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestNullAndMissingFieldsStayInAnArray(t *testing.T) {
	const stored = `[{"ID":1,"X":null},{"ID":2}]`
	checkEdit(t, stored, func(d *[]sample) { *d = append(*d, sample{ID: 3}) }, `[{"ID":1,"X":null},{"ID":2},{"ID":3,"X":0}]`)
	checkEdit(t, stored, func(d *[]sample) { (*d)[0].N, (*d)[1].N = 4, 5 }, `[{"ID":1,"X":null,"N":4},{"ID":2,"N":5}]`)
	checkEdit(t, `[{"N":1},{"N":2}]`, func(d *[]sample) { *d = append((*d)[1:], sample{N: 3}) }, `[{"N":2},{"N":3,"X":0}]`)
}
