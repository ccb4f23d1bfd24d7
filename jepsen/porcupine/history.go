package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/anishathalye/porcupine"
)

// An event is one line of a history.
type event struct {
	Time    int64
	Process int
	Type    string
	F       string
	Key     *int
	Value   value
}

// endOfHistory is the input of a synthetic operation that follows all recorded events.
type endOfHistory struct{}

// readHistory returns the operations on each key. An operation's input is its invoke event. Its
// output is a *value, which is nil if the outcome is unknown. Failed operations had no effect and
// are left out, as are events without a key.
func readHistory(path string) (map[int][]porcupine.Operation, error) {
	events, err := readEvents(path)
	if err != nil {
		return nil, err
	}
	end := events[len(events)-1].Time + 1
	histories := map[int][]porcupine.Operation{}
	add := func(call event, output *value, returned int64) {
		histories[*call.Key] = append(histories[*call.Key], porcupine.Operation{
			ClientId: call.Process, Input: call, Call: call.Time, Output: output, Return: returned,
		})
	}
	pending := map[int]event{}
	for _, e := range events {
		call, invoked := pending[e.Process]
		delete(pending, e.Process)
		switch {
		case e.Type == "invoke" && !invoked:
			pending[e.Process] = e
		case e.Type == "ok" && invoked:
			add(call, &e.Value, e.Time)
		case e.Type == "info" && invoked:
			add(call, nil, end+1)
		case e.Type == "fail" && invoked:
		default:
			return nil, fmt.Errorf("unexpected %q of process %d at time %d", e.Type, e.Process, e.Time)
		}
	}
	for _, call := range pending {
		add(call, nil, end+1)
	}
	for key, operations := range histories {
		histories[key] = append(operations, porcupine.Operation{Input: endOfHistory{}, Call: end, Return: end})
	}
	return histories, nil
}

// readEvents returns the events that have a key. There is at least one.
func readEvents(path string) ([]event, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var events []event
	decoder := json.NewDecoder(file)
	for line := 1; ; line++ {
		var e event
		if err := decoder.Decode(&e); err == io.EOF {
			break
		} else if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", path, line, err)
		}
		if e.Key != nil {
			events = append(events, e)
		}
	}
	if len(events) == 0 {
		return nil, fmt.Errorf("%s has no operations", path)
	}
	return events, nil
}
