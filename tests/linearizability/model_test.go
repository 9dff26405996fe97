package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

// isLinearizable checks operations that follow one another. Each is "KIND VALUE EXPECTED OUTCOME REVISION".
func isLinearizable(t *testing.T, text string) bool {
	var history []Operation
	for index, line := range strings.Split(text, "; ") {
		o := Operation{BeganUs: int64(2 * index), EndedUs: int64(2*index + 1)}
		if _, err := fmt.Sscan(line, &o.Kind, &o.Value, &o.Expected, &o.Outcome, &o.Revision); err != nil {
			t.Fatal(line, err)
		}
		o.Revision = strings.TrimPrefix(o.Revision, "-")
		if err := o.validate(); err != nil {
			t.Fatal(err)
		}
		history = append(history, o)
	}
	return porcupine.CheckOperations(model, toPorcupine(history))
}

func TestAccepts(t *testing.T) {
	for name, history := range map[string]string{
		"conditions":           "put_if_absent 1 0 ok a; put_if_absent 2 0 changed -; put_if_unchanged 3 1 ok b; get 3 0 ok b",
		"delete":               "put 1 0 ok a; delete_if_unchanged 0 1 ok b; get 0 0 ok -; put_if_absent 2 0 ok c",
		"uncertain, late":      "put 1 0 uncertain -; get 0 0 ok -; get 1 0 ok a",
		"uncertain, never":     "put 1 0 ok a; delete 0 0 uncertain -; get 1 0 ok a",
		"uncertain, condition": "put 1 0 ok a; put_if_absent 2 0 uncertain -; get 1 0 ok a",
	} {
		if !isLinearizable(t, history) {
			t.Error(name)
		}
	}
}

func TestRejects(t *testing.T) {
	for name, history := range map[string]string{
		"stale read":               "put 1 0 ok -; put 2 0 ok -; get 1 0 ok -",
		"lost write":               "put 1 0 ok a; get 0 0 ok -",
		"two creators":             "put_if_absent 1 0 ok a; put_if_absent 2 0 ok b",
		"two replacers":            "put 1 0 ok a; put_if_unchanged 2 1 ok b; put_if_unchanged 3 1 ok c",
		"wrong refusal":            "put 1 0 ok a; delete_if_unchanged 0 1 changed -",
		"failed write applies":     "put 1 0 failed -; get 1 0 ok a",
		"uncertain applies twice":  "put 1 0 uncertain -; get 1 0 ok a; put 2 0 ok b; get 1 0 ok c",
		"uncertain, no condition":  "put 1 0 ok a; put_if_absent 2 0 uncertain -; get 2 0 ok b",
		"revision falls":           "put 1 0 ok a; delete 0 0 ok c; put 2 0 ok b",
		"revision repeats":         "put 1 0 ok a; put 2 0 ok a",
		"revision of a get":        "put 1 0 ok a; get 1 0 ok b",
		"revision after uncertain": "put 1 0 ok b; put 2 0 uncertain -; get 2 0 ok a",
	} {
		if isLinearizable(t, history) {
			t.Error(name)
		}
	}
}
