package sqlagent

import (
	"context"
	"maps"
	"strings"
	"testing"
)

func TestNumberNeedsAScaleOnlyInAnOperationThatWrites(t *testing.T) {
	for operation, disabled := range map[string]bool{
		`params: {n: number}, statements: [{sql: INSERT INTO entry VALUES ($1), args: [n]}]`:                    true,
		`params: {n: "number[]"}, statements: [{sql: DELETE FROM entry WHERE n = ANY($1), args: [n]}]`:          true,
		`params: {n: {type: number, min: 0}}, reserve: [{sql: SELECT $1, args: n}], confirm: [{sql: DELETE t}]`: true,
		`params: {n: number}, statements: [{sql: "SELECT 1, abs(pay($1))", args: [n]}]`:                         true,
		`params: {n: number}, statements: [{sql: SELECT * FROM paying WHERE n = $1, args: [n]}], writes: true`:  true,
		`params: {n: number}, statements: [{sql: SELECT pay($1), args: [n]}], writes: false`:                    false,
		`params: {n: number}, statements: [{sql: SELECT fee($1) FOR UPDATE, args: [n]}]`:                        false,
		`params: {n: number}, locks: ["k/{n}"], statements: [{sql: DELETE FROM entry}]`:                         false,
		`params: {n: {type: number, scale: 0}}, statements: [{sql: INSERT INTO entry VALUES ($1), args: [n]}]`:  false,
	} {
		c := newTestCatalog(t, "operations: {a: {"+operation+"}}", false)
		c.writing = []string{"pay"}
		c.rederive(t.Context())
		if cause := c.disabledOperations()["a"]; (cause != "") != disabled || disabled && !strings.Contains(cause, "without a scale") {
			t.Errorf("%s: disabled because %q, want disabled = %t", operation, cause, disabled)
		}
	}
}

func TestWrittenTextWaitsForItsPlaceholder(t *testing.T) {
	c := newTestCatalog(t, `operations:
  pay: {params: {s: string, n: integer}, statements: [{sql: UPDATE t SET amount = $1, args: [s, n]}]}
  note: {params: {s: string, n: integer}, statements: [{sql: UPDATE t SET amount = $1, args: [n, s]}]}
  find: {params: {s: string}, statements: [{sql: SELECT, args: [s]}]}
  clear: {statements: [{sql: DELETE t}]}`, false)
	const pay, note, find = `{"op":"pay","s":"0.005","n":1}`, `{"op":"note","s":"x","n":1}`, `{"op":"find","s":"0.005"}`
	failure := ErrUnchecked
	c.inspector.NumericPlaceholders = func(context.Context, string) ([]int, error) { return []int{0}, failure }
	remaining := maps.Clone(c.versions.Load().current)
	c.checkRemaining(t.Context(), remaining)
	c.expect(pay, "retry")
	c.expect(find, "SELECT")
	c.expect(`{"op":"clear"}`, "DELETE")

	failure = nil
	c.checkRemaining(t.Context(), remaining)
	c.expect(pay, `no: pay is disabled: line 2: parameter "s" of pay is a string, but the database reads it as a number`)
	c.expect(note, "UPDATE")
	c.expect(find, "SELECT")

	sweeps := 0
	c.requestSweep = func(context.Context) { sweeps++ }
	c.rederive(t.Context())
	if c.rederive(t.Context()); sweeps != 1 {
		t.Errorf("%d sweeps, want one that reports the disabled operation", sweeps)
	}

	// A migration swaps the types of the two placeholders. A check that fails changes nothing.
	c.inspector.NumericPlaceholders = func(context.Context, string) ([]int, error) { return []int{1}, failure }
	failure = ErrUnchecked
	c.rederive(t.Context())
	c.expect(pay, "no: pay is disabled")
	c.expect(note, "UPDATE")
	failure = nil
	c.rederive(t.Context())
	c.expect(pay, "UPDATE")
	c.expect(note, "no: note is disabled")
}
