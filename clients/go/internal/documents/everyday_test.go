package documents

// Edits that programs make every day, of documents as JavaScript and Python write them.

import (
	"slices"
	"strings"
	"testing"
	"time"
)

type task struct {
	Title, Status string    `json:",omitempty"`
	Points        int       `json:",omitempty"`
	End           time.Time `json:",omitzero"`
}

type column struct {
	ID    int
	Tasks []task `json:",omitempty"`
}

type archivedTask struct {
	task
	By string
}

type project struct {
	Columns  []column        `json:",omitempty"`
	Current  *task           `json:",omitempty"`
	History  []task          `json:",omitempty"`
	Archive  []archivedTask  `json:",omitempty"`
	Assigned map[string]task `json:",omitempty"`
}

func TestAnEditedObjectLosesNothingWhenItMoves(t *testing.T) {
	const columns = `{"Columns":[{"ID":1,"Tasks":[{"Title":"a","Status":"open","x":1}]},{"ID":2}]}`
	checkEdit(t, columns, func(p *project) {
		p.Columns[0].Tasks[0].Status = "done"
		p.Columns = []column{{2, p.Columns[0].Tasks}}
	}, "")
	checkEdit(t, columns, func(p *project) {
		p.Columns[0].Tasks[0].Points = 3
		p.Columns[0] = column{3, p.Columns[0].Tasks}
	}, "")
	checkEdit(t, columns, func(p *project) {
		p.Archive, p.Columns[0].Tasks = []archivedTask{{p.Columns[0].Tasks[0], "me"}}, nil
	}, "")
	checkEdit(t, `{"Current":{"Title":"a","Status":"open","x":1}}`, func(p *project) {
		p.Current.End = time.Unix(0, 0).UTC()
		p.History, p.Current = append(p.History, *p.Current), &task{Title: "b", Status: "open"}
	}, "")

	checkEdit(t, `[{"Title":"a","Points":1,"x":1},{"Title":"b","Points":3,"x":2}]`, func(tasks *[]task) {
		(*tasks)[1].Points--
		*tasks = append((*tasks)[1:], task{Title: "c", Points: 5})
	}, "")

	const assigned = `{"Assigned":{"ann":{"Title":"a","Status":"open","x":1},"bob":{"Title":"b","Status":"done","x":2}}}`
	checkEdit(t, assigned, func(p *project) {
		ann, bob := p.Assigned["ann"], p.Assigned["bob"]
		ann.Points, bob.Points = 1, 2
		p.Assigned["ann"], p.Assigned["bob"] = bob, ann
	}, "")
	checkEdit(t, assigned, func(p *project) {
		ann := p.Assigned["ann"]
		ann.Status = "done"
		p.Assigned = map[string]task{"bob": ann}
	}, "")

	type page struct {
		ID           int
		Text, Status string
	}
	type site struct{ Draft, Live *page }
	checkEdit(t, `{"Draft":{"ID":1,"Text":"new","Status":"draft","x":1},"Live":{"ID":1,"Text":"old","Status":"live"}}`, func(s *site) {
		s.Draft.Status = "live"
		s.Draft, s.Live = nil, s.Draft
	}, "")
}

func TestAnEditedObjectGainsNoFieldWhenItMoves(t *testing.T) {
	type card struct{ Title, Owner, Status, Note string }
	type board struct{ Todo, Done []card }
	checkEdit(t, `{"Todo":[{"Title":"a","Owner":"me","Status":"open"}]}`, func(b *board) {
		b.Todo[0].Status = "done"
		b.Todo, b.Done = nil, b.Todo
	}, `{"Todo":null,"Done":[{"Title":"a","Owner":"me","Status":"done"}]}`)
}

func TestAnUnchangedObjectLosesNothingWhenItMoves(t *testing.T) {
	for _, members := range []string{`"Title":"a","x":1`, `"Points":1,"x":1`, `"x":1`} {
		stored := strings.ReplaceAll(`{"Columns":[{"ID":1,"Tasks":[@]}],"Current":{"Title":"c"},"Assigned":{"ann":@}}`, "@", "{"+members+"}")
		checkEdit(t, stored, func(p *project) { p.Columns = []column{{1, nil}, {2, p.Columns[0].Tasks}} }, strings.Replace(stored, `"ID":1`, `"ID":1},{"ID":2`, 1))
		checkEdit(t, stored, func(p *project) { p.Columns = []column{{2, p.Columns[0].Tasks}} }, "")
		renamed := strings.Replace(stored, "ann", "bob", 1)
		if members == `"x":1` {
			renamed = "" // The type shows nothing of the task, so it may be a new one.
		}
		checkEdit(t, stored, func(p *project) { p.Assigned = map[string]task{"bob": p.Assigned["ann"]} }, renamed)
		checkEdit(t, stored, func(p *project) { *p.Current, p.Assigned["ann"] = p.Assigned["ann"], *p.Current }, "")
	}
}

func TestAStructThatBecomesZeroLosesNoUnknownField(t *testing.T) {
	type settings struct {
		ID   int `json:",omitempty"`
		Dark bool
	}
	const stored = `{"A":{"Dark":true,"language":"de"}}`
	checkEdit(t, stored, func(h *holder[settings]) { h.A.Dark = false }, "")
	checkEdit(t, stored, func(h *holder[*settings]) { h.A = nil }, `{}`)
	checkEdit(t, stored, func(m *map[string]settings) { clear(*m) }, `{}`)
	checkEdit(t, `{"A":{"Dark":true},"x":1}`, func(h *holder[settings]) { h.A.Dark = false }, `{"x":1}`)
	checkEdit(t, `{"A":{"ID":1,"x":1}}`, func(h *holder[settings]) { h.A = settings{} }, `{}`)
}

func TestRemovingOneObjectDoesNotPreventEditingAnother(t *testing.T) {
	const kept = `"bob":{"Title":"b","Status":"open","x":2}`
	checkEdit(t, `{"Assigned":{"ann":{"Title":"a","Status":"open","x":1},`+kept+`}}`, func(p *project) {
		p.Assigned = map[string]task{"bob": {Title: "b", Status: "done"}}
	}, `{"Assigned":{`+strings.Replace(kept, "open", "done", 1)+`}}`)
	checkEdit(t, `{"Columns":[{"ID":1,"Tasks":[{"Title":"a","Status":"open","x":1}]}]}`, func(p *project) {
		p.Columns[0] = column{2, []task{{Title: "b", Status: "open"}}}
	}, `{"Columns":[{"ID":2,"Tasks":[{"Title":"b","Status":"open"}]}]}`)

	type line struct {
		Name         string
		Count, Price int
	}
	checkEdit(t, `[{"Name":"a","Count":2,"Price":5,"x":1},{"Name":"b","Count":1,"Price":5,"x":2}]`,
		func(lines *[]line) { *lines = []line{{"b", 2, 5}} }, `[{"Name":"b","Count":2,"Price":5,"x":2}]`)
}

func TestANullCanBeOverwrittenWithACopy(t *testing.T) {
	type address struct{ Street, City string }
	type order struct{ Shipping, Billing address }
	const home = `{"Street":"a","City":"b"}`
	copyIt := func(o *order) { o.Billing = o.Shipping }
	checkEdit(t, `{"Shipping":`+home+`,"Billing":null}`, copyIt, `{"Shipping":`+home+`,"Billing":`+home+`}`)
	checkEdit(t, `{"Shipping":{"Street":"a","City":"b","x":1},"Billing":null}`, copyIt, "")
	checkEdit(t, `{"Shipping":`+home+`,"Billing":null}`, func(o *order) { o.Shipping, o.Billing = o.Billing, o.Shipping }, "")
}

func TestEverydayEditsOfACartAreExact(t *testing.T) {
	type line struct {
		SKU   string    `json:"sku"`
		Count int       `json:"count"`
		Price float64   `json:"price"`
		Note  string    `json:"note"`
		Gift  bool      `json:"gift,omitempty"`
		At    time.Time `json:"at"`
	}
	type cart struct {
		Lines  []line  `json:"lines"`
		Coupon string  `json:"coupon"`
		Total  float64 `json:"total"`
	}
	const (
		a      = `{"sku":"a","count":1,"price":19.90,"note":null,"gift":false,"at":"2020-01-01T00:00:00.120Z","x":1}`
		b      = `{"sku":"b","count":2,"price":1.0,"at":"2020-01-01T00:00:00.123400+00:00","x":2}`
		c      = `{"sku":"c","count":1,"price":0.30000000000000004,"note":"n","gift":null,"at":"2020-01-01T05:30:00+05:30"}`
		d      = `{"sku":"d","count":1,"price":19.9,"note":"","at":"2020-01-01T00:00:00.12Z"}`
		stored = `{"lines":[` + a + `,` + b + `,` + c + `],"coupon":null,"total":1e3}`
	)
	add := func(k *cart) { k.Lines = append(k.Lines, line{SKU: "d", Count: 1, Price: 19.9, At: k.Lines[0].At}) }
	check := func(edit func(*cart), replacements ...string) {
		t.Helper()
		checkEdit(t, stored, edit, strings.NewReplacer(replacements...).Replace(stored))
	}
	check(func(*cart) {})
	check(add, c, c+","+d)
	check(func(k *cart) { k.Lines[0].Count++ }, `"a","count":1`, `"a","count":2`)
	check(func(k *cart) { k.Lines[0].Count, k.Lines[1].Count = 2, 1 }, `"a","count":1`, `"a","count":2`, `"b","count":2`, `"b","count":1`)
	check(func(k *cart) { k.Lines[0].Count++; add(k) }, `"a","count":1`, `"a","count":2`, c, c+","+d)
	check(func(k *cart) { k.Coupon = "ten"; add(k) }, `"coupon":null`, `"coupon":"ten"`, c, c+","+d)
	check(func(k *cart) { k.Lines[2].Note = "" }, `"note":"n"`, `"note":""`)
	check(func(k *cart) { k.Total = k.Lines[2].Price }, `1e3`, `0.30000000000000004`)
	check(func(k *cart) { k.Lines[0].Gift = true }, `"gift":false`, `"gift":true`)
	check(func(k *cart) { k.Lines, k.Total = k.Lines[1:], 1 }, a+",", "", `1e3`, `1`)
	check(func(k *cart) { k.Lines = k.Lines[1:]; k.Lines[1].Count = 5 }, a+",", "", `"c","count":1`, `"c","count":5`)
	check(func(k *cart) { slices.Reverse(k.Lines) }, a, c, c, a)
	check(func(k *cart) { k.Lines = k.Lines[:0] }, a+","+b+","+c, "")
}
