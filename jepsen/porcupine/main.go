// Command porcupine checks that a history recorded by conclave-jepsen is linearizable.
//
//	porcupine MODEL HISTORY.jsonl
//
// Keys are checked independently. For the first key that is not linearizable, it writes
// linearization.html beside the history. The exit status is 0 for a linearizable history, 1 for a
// violation, and 2 if the history could not be checked.
package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchTimeout = 2 * time.Minute

var errViolation = errors.New("not linearizable")

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		if errors.Is(err, errViolation) {
			os.Exit(1)
		}
		os.Exit(2)
	}
}

func run(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: porcupine kv|credential|transit HISTORY.jsonl")
	}
	model, known := models[args[0]]
	if !known {
		return fmt.Errorf("unknown model %q", args[0])
	}
	histories, err := readHistory(args[1])
	if err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(histories)) {
		result, info := porcupine.CheckOperationsVerbose(model, histories[key], searchTimeout)
		switch result {
		case porcupine.Unknown:
			return fmt.Errorf("key %d: no verdict after %v", key, searchTimeout)
		case porcupine.Illegal:
			page := filepath.Join(filepath.Dir(args[1]), "linearization.html")
			violation := fmt.Errorf("key %d is %w; see %s", key, errViolation, page)
			return errors.Join(violation, porcupine.VisualizePath(model, info, page))
		}
	}
	return nil
}
