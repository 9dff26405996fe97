package merganser

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	pb "merganser.example/merganser/merganserv1"
)

type failure struct {
	Code                int
	Detail, Error, Next string
	Effect, Retry       string
	Reason              string
	Cause               int
	Unknown             bool
	Dot                 uint64
	OfVoters            bool `json:"of_voters"`
	UnknownSeal         bool `json:"unknown_seal"`
	RetryAfterMs        int  `json:"retry_after_ms"`
}

func table[T any](t *testing.T, name string) (rows T) {
	text, err := os.ReadFile("../conformance/" + name)
	if err = cmp.Or(err, json.Unmarshal(text, &rows)); err != nil {
		t.Fatal(err)
	}
	return rows
}

func (f failure) decode(t *testing.T) *Error {
	if f.Code == 0 {
		return fromStatus(errors.New("connection refused"), false)
	}
	detail := map[string]any{"retry_after_ms": f.RetryAfterMs, "of_voters": f.OfVoters}
	if f.Dot != 0 {
		detail["dot"] = map[string]any{"counter": f.Dot}
	}
	if f.Cause != 0 {
		detail["cause"] = f.Cause
	}
	if f.Reason != "" {
		detail["reason"] = f.Reason
	}
	if f.UnknownSeal {
		detail["reason"] = "REASON_UNKNOWN_SEAL"
	}
	text, _ := json.Marshal(map[string]any{
		"code": f.Code, "effect": "EFFECT_" + strings.ToUpper(f.Effect), "retry": "RETRY_" + strings.ToUpper(f.Retry), f.Detail: detail,
	})
	var problem pb.Problem
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, &problem); err != nil {
		t.Fatal(err)
	}
	return fromProblem(&problem)
}

func TestEachFailureHasItsCodeEffectAndNextNode(t *testing.T) {
	for name, f := range table[map[string]failure](t, "failures.json") {
		err, next := f.decode(t), "no"
		if node, _, again := (retryState{1, 10, 0, 3, time.Hour}).next(err, 1); again {
			next = []string{"same_node", "other_node"}[node]
		}
		if string(err.Code) != f.Error || err.unknownEffect != f.Unknown || next != f.Next {
			t.Errorf("%s: got %s, unknown effect %v, next %s", name, err.Code, err.unknownEffect, next)
		}
	}
}

func TestEachFailureLeadsToItsStep(t *testing.T) {
	type step struct {
		Node    int
		AfterMs time.Duration `json:"after_ms"`
	}
	type row struct {
		Why, Failure   string
		Attempts, Node int
		RemainingMs    time.Duration `json:"remaining_ms"`
		Next           *step
	}
	failures := table[map[string]failure](t, "failures.json")
	for _, r := range table[[]row](t, "steps.json") {
		state := retryState{r.Attempts, 10, r.Node, 3, cmp.Or(r.RemainingMs, 5000) * time.Millisecond}
		node, after, again := state.next(failures[r.Failure].decode(t), 1)
		if again != (r.Next != nil) || again && *r.Next != (step{node, after / time.Millisecond}) {
			t.Errorf("%s, %s: got retry %v at node %d after %v", r.Failure, r.Why, again, node, after)
		}
	}
}

func TestAWriteStaysUncertainAndKeepsItsDot(t *testing.T) {
	type row struct {
		Failures []string
		Error    Code
		Dot      uint64
	}
	failures := table[map[string]failure](t, "failures.json")
	for _, r := range table[[]row](t, "outcomes.json") {
		var effect writeEffect
		var last *Error
		for _, name := range r.Failures {
			last = failures[name].decode(t)
			effect.record(last)
		}
		if err := effect.outcome(last); err.Code != r.Error || err.Problem.GetUncertain().GetDot().GetCounter() != r.Dot {
			t.Errorf("%v: got %v with %v", r.Failures, err, err.Problem)
		}
	}
}
