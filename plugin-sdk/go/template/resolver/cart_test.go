package main

import (
	"merganser"
	"testing"
)

func TestEveryItemOfEveryVersionIsInTheCart(t *testing.T) {
	siblings := []merganser.Sibling{{Value: []byte(`{"milk":1,"tea":1}`)}, {Value: []byte(`{"milk":2,"eggs":6}`)}}
	if got := (Cart{}).Resolve(merganser.Key{}, siblings); string(got.Value) != `{"eggs":6,"milk":2,"tea":1}` {
		t.Errorf("got %s%s", got.Value, got.Reason)
	}
}

func TestAChangeSurvivesAConcurrentDelete(t *testing.T) {
	siblings := []merganser.Sibling{{Deleted: true}, {Value: []byte(`{"milk":1}`)}}
	if got := (Cart{}).Resolve(merganser.Key{}, siblings); string(got.Value) != `{"milk":1}` {
		t.Errorf("got %s%s", got.Value, got.Reason)
	}
}
