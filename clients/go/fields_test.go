package merganser

import (
	"errors"
	"slices"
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
		{items, func(l *list) { l.Items = []item{{3, 1}} }, `{"items":[{"id":3,"n":1}]}`},
	}
	for _, row := range rows {
		got, err := rewrite([][]byte{[]byte(row.stored)}, func(lists []list) (list, error) {
			row.edit(&lists[0])
			return lists[0], nil
		})
		if string(got) != row.want {
			t.Errorf("%s became %s (%v), want %s", row.stored, got, err, row.want)
		}
	}

	siblings := [][]byte{[]byte(`{"done":false,"x":1}`), []byte(`{"done":true,"y":2}`)}
	got, err := rewrite(siblings, func(lists []list) (list, error) { return lists[1], nil })
	if string(got) != `{"done":true,"y":2,"x":1}` {
		t.Errorf("the resolution is %s (%v)", got, err)
	}
}

func TestAMoveLosesNoUnknownField(t *testing.T) {
	type card struct {
		ID   int  `json:"id,omitempty"`
		N    int  `json:"n"`
		Done bool `json:"done,omitempty"`
	}
	type board struct {
		Todo, Done []card
		Columns    [][]card
		A, B       *card
	}
	move := func(b *board) { b.Todo, b.Done = nil, b.Todo }
	moveAndEdit := func(b *board) { b.Todo[0].N++; move(b) }
	rows := []struct {
		stored string
		edit   func(*board)
		want   string // empty if the edit is refused
	}{
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, move, ""},
		{`{"Todo":[{"n":1,"x":"a"}]}`, move, ""},
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, moveAndEdit, ""},
		{`{"Todo":[{"n":1,"x":"a"}]}`, moveAndEdit, ""},
		{`{"Columns":[[{"id":1,"n":1,"x":"a"}],[]]}`, func(b *board) { b.Columns[0], b.Columns[1] = nil, append(b.Columns[0], card{ID: 2}) }, ""},
		{`{"A":{"id":1,"x":"a"},"B":{"id":2,"x":"b"}}`, func(b *board) { b.A, b.B = b.B, b.A }, ""},
		{`{"Todo":[{"id":1,"done":false}]}`, move, `{"Todo":null,"Done":[{"id":1,"n":0}]}`},
		{`{"Todo":[{"id":1,"n":1}],"x":1}`, move, `{"Todo":null,"x":1,"Done":[{"id":1,"n":1}]}`},
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, func(b *board) { b.Todo, b.Done = nil, []card{{ID: 2}} }, `{"Todo":null,"Done":[{"id":2,"n":0}]}`},
		{`{"Todo":[{"id":1,"n":1,"x":"a"}]}`, func(b *board) { b.Done = b.Todo }, `{"Todo":[{"id":1,"n":1,"x":"a"}],"Done":[{"id":1,"n":1}]}`},
		{`{"Todo":[{"n":1,"x":"a"},{"n":2}]}`, func(b *board) { b.Todo = append(b.Todo[1:], card{N: 3}) }, `{"Todo":[{"n":2},{"n":3}]}`},
		{`{"A":{"id":1,"done":false,"x":"a"}}`, func(b *board) { b.A.Done = true }, `{"A":{"id":1,"done":true,"x":"a"}}`},
	}
	for _, row := range rows {
		got, err := rewrite([][]byte{[]byte(row.stored)}, func(boards []board) (board, error) {
			row.edit(&boards[0])
			return boards[0], nil
		})
		if string(got) != row.want || errors.Is(err, ErrInvalidValue) != (row.want == "") {
			t.Errorf("%s became %s (%v), want %s", row.stored, got, err, row.want)
		}
	}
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
	for members, isRefused := range map[string]bool{
		`"done":false`:             false,
		`"tags":[ ],"points":0`:    false,
		`"tags":null,"size":{}`:    false,
		`"done":false,"x":false`:   true,
		`"size":{"Width":0,"x":1}`: true,
		`"Secret":false`:           true,
		`"hidden":false`:           true,
	} {
		stored := `{"Todo":[{"id":1,` + members + `}]}`
		got, err := rewrite([][]byte{[]byte(stored)}, func(boards []board) (board, error) {
			return board{"Done": boards[0]["Todo"]}, nil
		})
		if errors.Is(err, ErrInvalidValue) != isRefused || !isRefused && string(got) != `{"Done":[{"id":1}]}` {
			t.Errorf("%s became %s (%v)", stored, got, err)
		}
	}
}
