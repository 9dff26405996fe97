package main

import "testing"

func TestWhatIsNotACartIsRejected(t *testing.T) {
	for _, value := range []string{
		``, `null`, `[]`, `{"a":1}x`, `{"a":null}`, `{"a":"1"}`, `{"a":-1}`, `{"a":1.0}`, `{"a":4294967296}`,
		"{\"\xff\":1}", `{"\ud83d":1}`, `{"\ude00\ud83d":1}`,
	} {
		if _, err := parse([]byte(value)); err == nil {
			t.Errorf("%q is accepted", value)
		}
	}
}

func TestEqualCartsHaveEqualBytes(t *testing.T) {
	cart, err := parse([]byte(` {"\ud83d\ude00":4, "\u2028":9, "\u2028":3, "\\u2028":2, "<\n>":1} `))
	want := `{"<\n>":1,"\\u2028":2,` + "\"\u2028\":3,\"😀\":4}"
	if got := string(cart.encode()); err != nil || got != want {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
}
