package documents

// Updates of documents that the cluster stores.

import (
	"context"
	"testing"

	"merganser.example/merganser"
)

func put(ctx context.Context, key string, value []byte) {
	must(must(storing.Get(ctx, key)).Put(ctx, value))
}

func checkUpdate[T any](t *testing.T, stored string, edit func(*T), want string) {
	t.Helper()
	put(t.Context(), t.Name(), []byte(stored))
	err := merganser.DocumentAt[T](storing, t.Name()).Update(t.Context(), func(document *T) error {
		edit(document)
		return nil
	})
	if got := must(must(storing.Get(t.Context(), t.Name())).Value()); err != nil || string(got) != want {
		t.Errorf("%s became %s (%v), want %s", stored, got, err, want)
	}
}

func TestAppendingLeavesNullAndMissingFields(t *testing.T) {
	type line struct {
		ID    string  `json:"id"`
		Price float64 `json:"price"`
	}
	checkUpdate(t, `{"lines":[{"id":"a","price":null},{"id":"b"}]}`,
		func(order *struct{ Lines []line }) { order.Lines = append(order.Lines, line{"c", 2}) },
		`{"lines":[{"id":"a","price":null},{"id":"b"},{"id":"c","price":2}]}`)
}

func TestANewElementInheritsNothing(t *testing.T) {
	type member struct{ ID, Name string }
	checkUpdate(t, `{"members":[{"id":"u1","name":"Ada","admin":true}]}`,
		func(team *struct{ Members []member }) { team.Members[0] = member{"u2", "Ben"} },
		`{"members":[{"ID":"u2","Name":"Ben"}]}`)

	type record struct {
		ID   string `json:"_id"`
		Name string `json:"name"`
	}
	checkUpdate(t, `[{"_id":"u1","name":"Ada","admin":true}]`,
		func(records *[]record) { (*records)[0] = record{"u2", "Ben"} }, `[{"_id":"u2","name":"Ben"}]`)
}

func TestAMovedObjectKeepsItsDigits(t *testing.T) {
	type bills struct {
		Open, Paid []struct {
			ID     string
			Amount float64
		}
	}
	checkUpdate(t, `{"open":[{"id":"a","amount":12345678901234567.89}],"paid":[]}`,
		func(b *bills) { b.Open, b.Paid = b.Paid, b.Open },
		`{"open":[],"paid":[{"id":"a","amount":12345678901234567.89}]}`)
}

func TestHalfASurrogatePairStays(t *testing.T) {
	type post struct {
		Preview string
		N       int
	}
	checkUpdate(t, `[{"preview":"cut \ud83d","n":1}]`, func(posts *[]post) { (*posts)[0].N++ }, `[{"preview":"cut \ud83d","n":2}]`)
}

func TestUntouchedFloatsKeepTheirDigits(t *testing.T) {
	type prices struct {
		List []float64
		Rate float32
		Fee  float64
	}
	checkUpdate(t, `{"Fee": 1.50, "List": [1e2, 0.10000000000000001], "Rate": 0.123456789012}`,
		func(p *prices) { p.List, p.Fee = p.List[1:], 0.2 },
		`{"Fee": 0.2, "List": [0.10000000000000001], "Rate": 0.123456789012}`)
}
