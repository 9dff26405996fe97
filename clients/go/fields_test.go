package merganser

import (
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
