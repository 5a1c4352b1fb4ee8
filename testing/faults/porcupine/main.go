// Command porcupine checks the register history on standard input for linearizability, and prints the keys of the registers that
// fail as a JSON array. The input is written by src/plans/porcupine.rs.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

// variant is a Rust enum as serde writes it: "Name", {"Name": 1} or {"Name": [1, 2]}.
type variant struct {
	name   string
	fields [2]uint64
}

func (v *variant) UnmarshalJSON(text []byte) error {
	if json.Unmarshal(text, &v.name) == nil {
		return nil
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal(text, &object); err != nil {
		return err
	}
	for name, fields := range object {
		v.name = name
		if json.Unmarshal(fields, &v.fields[0]) != nil {
			return json.Unmarshal(fields, &v.fields)
		}
	}
	return nil
}

type reply struct {
	at     int64
	output variant
}

func (r *reply) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&r.at, &r.output})
}

type history struct {
	Requests []struct {
		Key      uint64
		Input    variant
		Invoked  int64
		Returned *reply
	}
	// The value and version of each register after the run.
	Final map[uint64][2]uint64
}

type znode struct {
	exists         bool
	value, version uint64
}

func (z znode) apply(input variant) (znode, variant) {
	write := func(value, version uint64) (znode, variant) {
		return znode{true, value, version}, variant{"Written", [2]uint64{version}}
	}
	switch {
	case input.name == "Create" && z.exists:
		return z, variant{name: "NodeExists"}
	case input.name == "Create":
		return write(input.fields[0], 0)
	case !z.exists:
		return z, variant{name: "NoNode"}
	case input.name == "Write":
		return write(input.fields[0], z.version+1)
	case input.name == "Swap" && input.fields[0] == z.version:
		return write(input.fields[1], z.version+1)
	case input.name == "Swap":
		return z, variant{name: "BadVersion"}
	default:
		return z, variant{"Value", [2]uint64{z.value, z.version}}
	}
}

var model = porcupine.Model{
	Init: func() any { return znode{} },
	Step: func(state, input, output any) (bool, any) {
		next, expected := state.(znode).apply(input.(variant))
		return output == nil || output == expected, next
	},
}

// check returns the keys of the registers that are not linearizable.
func check(input io.Reader) ([]uint64, error) {
	var h history
	if err := json.NewDecoder(input).Decode(&h); err != nil {
		return nil, err
	}
	registers := map[uint64][]porcupine.Operation{}
	for _, request := range h.Requests {
		// A read without a sync may be stale.
		if request.Input.name == "PlainRead" {
			continue
		}
		// A request without a reply may be ordered after the final read, which is the same as having no effect.
		operation := porcupine.Operation{Input: request.Input, Call: request.Invoked, Return: math.MaxInt64}
		if request.Returned != nil {
			operation.Output, operation.Return = request.Returned.output, request.Returned.at
		}
		registers[request.Key] = append(registers[request.Key], operation)
	}
	if len(registers) == 0 {
		return nil, fmt.Errorf("the history is empty")
	}
	illegal := []uint64{}
	for key, operations := range registers {
		last := variant{name: "NoNode"}
		if fields, exists := h.Final[key]; exists {
			last = variant{"Value", fields}
		}
		read := porcupine.Operation{Input: variant{name: "Read"}, Output: last, Call: math.MaxInt64 - 2, Return: math.MaxInt64 - 1}
		switch porcupine.CheckOperationsTimeout(model, append(operations, read), time.Minute) {
		case porcupine.Illegal:
			illegal = append(illegal, key)
		case porcupine.Unknown:
			return nil, fmt.Errorf("the search for register %d timed out", key)
		}
	}
	sort.Slice(illegal, func(a, b int) bool { return illegal[a] < illegal[b] })
	return illegal, nil
}

func main() {
	illegal, err := check(os.Stdin)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(illegal)
	}
	if err != nil {
		log.Fatal(err)
	}
}
