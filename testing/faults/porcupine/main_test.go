package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestVerdicts(t *testing.T) {
	const template = `{"requests": [
		{"key": 7, "input": {"Create": 1}, "invoked": 0, "returned": [1, {"Written": 0}]},
		{"key": 7, "input": {"Swap": [0, 2]}, "invoked": 2, "returned": [3, {"Written": 1}]},
		{"key": 7, "input": %s, "invoked": 4, "returned": %s}], "final": {"7": %s}}`
	for _, c := range []struct{ name, input, returned, final, want string }{
		{"fresh read", `"Read"`, `[5, {"Value": [2, 1]}]`, `[2, 1]`, "[]"},
		{"stale read", `"Read"`, `[5, {"Value": [1, 0]}]`, `[2, 1]`, "[7]"},
		{"stale read without a sync", `"PlainRead"`, `[5, {"Value": [1, 0]}]`, `[2, 1]`, "[]"},
		{"lost write", `{"Write": 3}`, `[5, {"Written": 2}]`, `[2, 1]`, "[7]"},
		{"unanswered and applied", `{"Write": 3}`, `null`, `[3, 2]`, "[]"},
		{"unanswered and dropped", `{"Write": 3}`, `null`, `[2, 1]`, "[]"},
		{"applied twice", `{"Write": 3}`, `null`, `[3, 3]`, "[7]"},
		{"wrong refusal", `{"Swap": [1, 3]}`, `[5, "BadVersion"]`, `[2, 1]`, "[7]"},
	} {
		illegal, err := check(strings.NewReader(fmt.Sprintf(template, c.input, c.returned, c.final)))
		if err != nil || fmt.Sprint(illegal) != c.want {
			t.Errorf("%s: got %v, %v; want %s", c.name, illegal, err, c.want)
		}
	}
}
