package main

import (
	"merganser"
	"merganser/threeway"
	"reflect"
	"testing"
)

func TestMerge(t *testing.T) {
	base := func(cart string) merganser.Base { return merganser.Base{Value: []byte(cart)} }
	put := func(cart string) merganser.Sibling { return merganser.Sibling{Value: []byte(cart)} }
	for _, test := range []struct {
		name string
		base merganser.Base
		a, b merganser.Sibling
		want string
	}{
		{"a removal stays", base(`{"milk":1,"tea":1}`), put(`{"milk":1}`), put(`{"eggs":6,"milk":1,"tea":1}`), `{"eggs":6,"milk":1}`},
		{"one side lowers", base(`{"milk":3}`), put(`{"milk":1}`), put(`{"milk":3}`), `{"milk":1}`},
		{"both change", base(`{"milk":3}`), put(`{"milk":1}`), put(`{"milk":2}`), `{"milk":2}`},
		{"a change beats a removal", base(`{"milk":3}`), put(`{}`), put(`{"milk":0}`), `{"milk":0}`},
		{"a delete empties the cart", base(`{"milk":1}`), merganser.Sibling{Deleted: true}, put(`{"milk":1,"tea":1}`), `{"tea":1}`},
		{"a lost base keeps all", merganser.Base{Kind: merganser.BaseLost}, put(`{"milk":1}`), put(`{"tea":1}`), `{"milk":1,"tea":1}`},
	} {
		for _, sides := range [][2]merganser.Sibling{{test.a, test.b}, {test.b, test.a}} {
			if got := (Cart{}).Merge(merganser.Key{}, test.base, sides[0], sides[1]); string(got.Value) != test.want {
				t.Errorf("%s: got %s%s, want %s", test.name, got.Value, got.Reason, test.want)
			}
		}
	}
}

func TestReport(t *testing.T) {
	base := merganser.Base{Value: []byte(`{"milk":1,"tea":1}`)}
	left, right := merganser.Sibling{Value: []byte(`{"milk":2,"eggs":6}`)}, merganser.Sibling{Value: []byte(`{"milk":3}`)}
	Cart{}.Merge(merganser.Key{}, base, left, right)
	want := &threeway.Report{Discarded: []string{"milk"}, Coincided: []string{"tea"}}
	if got := threeway.TakeReport(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
