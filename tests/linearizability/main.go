// This program checks with Porcupine that a history of gets and writes is linearizable, and that its revisions grow.
// The history is a file with one [Operation] in JSON on each line; tests/cluster/linearizable records it.
//
// It exits with 0 if the history is linearizable, with 1 if it is not, and with 2 if it cannot tell. For a violation,
// it writes Porcupine's diagram beside the history.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	checkTimeout = 5 * time.Minute
	// A diagram needs a search of every key, while the first violation ends a check.
	diagramTimeout = 2 * time.Second
)

func main() {
	isLinearizable, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	if !isLinearizable {
		os.Exit(1)
	}
}

func run(arguments []string) (bool, error) {
	if len(arguments) != 1 {
		return false, errors.New("usage: run HISTORY.jsonl")
	}
	history, err := read(arguments[0])
	if err != nil {
		return false, err
	}
	operations := toPorcupine(history)
	if len(operations) == 0 {
		return false, errors.New("the history has no operation to check")
	}
	outcomes := map[string]int{}
	for _, operation := range history {
		outcomes[operation.Outcome]++
	}
	summary := fmt.Sprintf("%d operations (%d ok, %d changed, %d uncertain)",
		len(operations), outcomes["ok"], outcomes["changed"], outcomes["uncertain"])

	switch porcupine.CheckOperationsTimeout(model, operations, checkTimeout) {
	case porcupine.Ok:
		fmt.Println(summary, "are linearizable")
		return true, nil
	case porcupine.Illegal:
		diagram := arguments[0] + ".html"
		fmt.Println(summary, "are not linearizable; see", diagram)
		_, info := porcupine.CheckOperationsVerbose(model, operations, diagramTimeout)
		return false, porcupine.VisualizePath(model, info, diagram)
	default:
		return false, fmt.Errorf("%s were not checked within %v", summary, checkTimeout)
	}
}

func read(path string) ([]Operation, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var history []Operation
	for decoder := json.NewDecoder(file); ; {
		var operation Operation
		err := decoder.Decode(&operation)
		if err == io.EOF {
			return history, nil
		}
		if err == nil {
			err = operation.validate()
		}
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", path, len(history)+1, err)
		}
		history = append(history, operation)
	}
}
