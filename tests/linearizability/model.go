package main

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
)

// Operation is a line of a history.
type Operation struct {
	Client int `json:"client"`
	Key    int `json:"key"`
	// Kind is get, put, put_if_absent, put_if_unchanged, delete or delete_if_unchanged.
	Kind string `json:"kind"`
	// Value is what a get returned or a write stores. Each put has its own, and 0 stands for no value.
	Value uint64 `json:"value"`
	// Expected is the value that a conditional write must find.
	Expected uint64 `json:"expected"`
	// Outcome is ok, changed (the condition did not hold), uncertain or failed (nothing was changed).
	Outcome string `json:"outcome"`
	// Revision is in hexadecimal, and empty if the reply had none.
	Revision string `json:"revision"`
	BeganUs  int64  `json:"began_us"`
	EndedUs  int64  `json:"ended_us"`
}

var isConditional = map[string]bool{
	"get": false, "put": false, "delete": false,
	"put_if_absent": true, "put_if_unchanged": true, "delete_if_unchanged": true,
}

func (o Operation) validate() error {
	_, isKind := isConditional[o.Kind]
	if !isKind || !slices.Contains([]string{"ok", "changed", "uncertain", "failed"}, o.Outcome) || o.EndedUs < o.BeganUs {
		return fmt.Errorf("invalid operation %+v", o)
	}
	return nil
}

// register is the state of one key.
type register struct {
	value uint64
	// revision is the highest one that a reply has shown.
	revision string
	// isCurrent is whether the last write has that revision. After an uncertain write, only a get reveals it.
	isCurrent bool
}

// step returns whether a single copy of the key could have answered the operation in this state, and the next state.
func step(state register, o Operation) (bool, register) {
	shown := register{value: o.Value, revision: o.Revision, isCurrent: true}
	grows := o.Revision == "" || o.Revision > state.revision
	if o.Kind == "get" {
		switch {
		case o.Value != state.value:
			return false, state
		case o.Revision == "":
			return true, state
		case state.isCurrent:
			return o.Revision == state.revision, state
		default:
			return grows, shown
		}
	}
	holds := !isConditional[o.Kind] || state.value == o.Expected
	switch {
	case o.Outcome == "ok":
		return holds && grows, shown
	case o.Outcome == "changed":
		return !holds, state
	case holds:
		return true, register{value: o.Value, revision: state.revision}
	default:
		return true, state
	}
}

var model = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) { return step(state.(register), input.(Operation)) },
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[int][]porcupine.Operation{}
		for _, operation := range history {
			key := operation.Input.(Operation).Key
			byKey[key] = append(byKey[key], operation)
		}
		return slices.Collect(maps.Values(byKey))
	},
	DescribeOperation: func(input, _ any) string {
		o := input.(Operation)
		return fmt.Sprintf("key %d: %s %d (expects %d): %s %s", o.Key, o.Kind, o.Value, o.Expected, o.Outcome, o.Revision)
	},
}

// toPorcupine leaves out the operations that failed, so a get that returns the value of one is a violation. An
// uncertain write never ends: it may take effect at any later time, or after everything else, which is the same as never.
func toPorcupine(history []Operation) []porcupine.Operation {
	var operations []porcupine.Operation
	for _, o := range history {
		operation := porcupine.Operation{ClientId: o.Client, Input: o, Call: o.BeganUs, Return: o.EndedUs}
		if o.Outcome == "uncertain" {
			operation.Return = math.MaxInt64
		}
		if o.Outcome != "failed" {
			operations = append(operations, operation)
		}
	}
	return operations
}
