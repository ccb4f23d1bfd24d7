package main

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
)

var models = map[string]porcupine.Model{
	"kv":         newModel(registers{}, stepKV),
	"credential": newModel("unissued", stepCredential),
	"transit":    newModel(1, stepTransit),
}

// A value holds the arguments or the results of an operation, for any model.
type value struct {
	Accesses  []access   `json:"accesses,omitempty"`
	Results   []register `json:"results,omitempty"`
	Conflict  bool       `json:"conflict,omitempty"`
	Valid     bool       `json:"valid,omitempty"`
	Version   int        `json:"version,omitempty"`
	Plaintext string     `json:"plaintext,omitempty"`
}

// An access reads a register, or writes it if Write is set. CAS is the required version.
type access struct {
	Register int  `json:"register"`
	Write    *int `json:"write,omitempty"`
	CAS      *int `json:"cas,omitempty"`
}

// A register is a KV secret. Version 0 means that it does not exist.
type register struct {
	Version int `json:"version"`
	Value   int `json:"value"`
}

type registers [3]register

// stepKV applies all accesses of an operation, or none if a version precondition fails.
func stepKV(state registers, _ string, in, out value) (registers, bool) {
	next := state
	var results []register
	for _, a := range in.Accesses {
		if a.CAS != nil && *a.CAS != state[a.Register].Version {
			return state, out.Conflict
		}
		if a.Write != nil {
			next[a.Register] = register{next[a.Register].Version + 1, *a.Write}
		}
		results = append(results, next[a.Register])
	}
	return next, !out.Conflict && slices.Equal(results, out.Results)
}

// stepCredential models a credential that is valid from its issue until it is revoked or used.
func stepCredential(state, f string, _, out value) (string, bool) {
	switch f {
	case "issue":
		if state == "unissued" {
			return "valid", true
		}
	case "check":
		return state, out.Valid == (state == "valid")
	case "use":
		return "invalid", out.Valid == (state == "valid")
	case "revoke":
		return "invalid", true
	}
	return state, false
}

// stepTransit models a key that encrypts with its latest version and decrypts with every version.
// The input of a decryption is the plaintext that was encrypted.
func stepTransit(latest int, f string, in, out value) (int, bool) {
	switch f {
	case "rotate":
		return latest + 1, out.Version == latest+1
	case "encrypt":
		return latest, out.Version == latest
	case "decrypt":
		return latest, out.Plaintext == in.Plaintext
	}
	return latest, false
}

// newModel builds a model from a function that returns the state after an operation, and whether
// the operation's output is correct.
//
// An operation with an unknown outcome either changes the state or is placed after the end of the
// history. Also trying it wherever it has no effect would make the search exponential.
func newModel[S comparable](initial S, step func(S, string, value, value) (S, bool)) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return initial },
		Step: func(state, input, output any) (bool, any) {
			current, running := state.(S)
			call, recorded := input.(event)
			if !running || !recorded {
				return true, endOfHistory{}
			}
			if out := output.(*value); out != nil {
				next, correct := step(current, call.F, call.Value, *out)
				return correct, next
			}
			next, _ := step(current, call.F, call.Value, value{})
			return next != current, next
		},
		DescribeOperation: describe,
	}
}

func describe(input, output any) string {
	call, recorded := input.(event)
	if !recorded {
		return "end"
	}
	in, _ := json.Marshal(call.Value)
	out, _ := json.Marshal(output)
	return fmt.Sprintf("%s %s → %s", call.F, in, out)
}
