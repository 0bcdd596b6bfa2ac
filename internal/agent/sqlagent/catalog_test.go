package sqlagent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/participant"
)

func TestInvalidOperationFilesAreRejected(t *testing.T) {
	const head = "operations:\n  a:\n    params: {id: integer}\n"
	const statement = "    statements:\n      - sql: SELECT 1\n"
	for text, want := range map[string]string{
		"":                                                "declares no operations",
		"operation: {}":                                   `line 1: unknown key "operation"`,
		"operations: [a]":                                 "line 1: operations must consist of",
		"operations:\n  a:\n":                             "line 2: operation a: 0 statements",
		"operations:\n  a b:\n" + statement:               "line 2: ",
		head + statement + "  a: {}":                      `line 6: "a" is already declared in line 2`,
		head + "    lock: [a]\n":                          `line 4: unknown key "lock"`,
		head + "    locks: ['a/{other}']\n":               "line 4: ",
		head + "    locks: [{key: a, mode: x}]":           "line 4: the mode of a lock",
		head + statement + "        args: [di]":           `line 5: args names "di", which is not among the operation's params (did you mean "id"?)`,
		head + statement + "        expect: {rows: -1}":   "line 6: expect must set rows",
		head + statement + "      - args: id":             "statements[1].sql is empty",
		"operations:\n  a:\n    params:\n      id: int\n": `line 4: the type of "id"`,
	} {
		if _, _, err := parseFile([]byte(text), PostgreSQL); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// testCatalog is a Catalog whose polls and coordinator the test controls.
type testCatalog struct {
	*Catalog
	t          *testing.T
	isPending  bool
	unaffected []string // the operations that the coordinator reports as unchanged
	outage     error
	rejection  string       // why the coordinator rejects the agent's registration
	onRegister func() error // runs while a change is being applied
	missing    string       // statements that contain it fail the database's check
	writing    []string     // the database's routines that may write
}

func newTestCatalog(t *testing.T, text string, allowSQL bool) *testCatalog {
	t.Helper()
	c := &testCatalog{t: t, missing: "missing", onRegister: func() error { return nil }}
	s := &Sessions{Operations: filepath.Join(t.TempDir(), "operations.yaml"), AllowSQL: allowSQL}
	if err := os.WriteFile(s.Operations, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	env := &agent.Environment{
		Logger:            slog.New(slog.DiscardHandler),
		RequestSweep:      func(context.Context) {},
		SyncRegistration:  func(context.Context) error { return c.onRegister() },
		OperationsPending: func(context.Context) (bool, error) { return c.isPending, c.outage },

		UnchangedOperations: func(context.Context) ([]string, error) { return c.unaffected, c.outage },
		Rejection:           func() string { return c.rejection },
	}
	var err error
	c.Catalog, err = loadCatalog(s, env, PostgreSQL, func(_ context.Context, s *Statement) error {
		if strings.Contains(s.SQL, c.missing) {
			return errors.New("no such table")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	c.inspector.Routines = func(context.Context) (volatile, stable []string, err error) { return c.writing, nil, nil }
	// After a start, open transactions may have the locks of a file that the agent has never seen.
	c.isPending = true
	c.expect(`{"op":"same"}`, "retry")
	if err := c.apply(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *testCatalog) write(text string, polls int) {
	c.t.Helper()
	if err := os.WriteFile(c.path, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	for range polls {
		c.poll(c.t.Context())
	}
}

// expect checks how a payload resolves. want is a prefix of the first statement with its arguments, or "retry", or "no:
// " followed by the reason.
func (c *testCatalog) expect(payload, want string) {
	c.t.Helper()
	var got string
	switch op, err := c.Resolve(c.t.Context(), "", []byte(payload), 0); {
	case errors.Is(err, participant.ErrOverloaded):
		got = "retry"
	case err != nil:
		got = "no: " + strings.TrimPrefix(err.Error(), "operations[0]: ")
	default:
		got = fmt.Sprintf("%s %s", op.Statements[0].SQL, op.Statements[0].Args)
	}
	if !strings.HasPrefix(got, want) {
		c.t.Errorf("%s: got %s, want %s", payload, got, want)
	}
}

// An agent that restarts at its address gets the calls for its predecessor, even if its own registration is rejected.
func TestRejectedRegistrationIsTheCauseOfRetries(t *testing.T) {
	c := newTestCatalog(t, `operations: {a: {locks: [w], statements: [{sql: SELECT 1}]}}`, false)
	c.versions.Store(&versions{current: c.versions.Load().current}) // as after a start
	c.rejection = "lock_partitions cannot change"
	_, err := c.Resolve(t.Context(), "", []byte(`{"op":"a"}`), 0)
	if !errors.Is(err, participant.ErrOverloaded) || !strings.Contains(err.Error(), c.rejection) {
		t.Errorf("got %v, want a retry that names the rejection", err)
	}
}

func TestLockModesAreRegistered(t *testing.T) {
	c := newTestCatalog(t, `operations: {a: {locks: [w, {key: x, mode: shared}, {key: y, mode: update}], statements: [{sql: SELECT 1}]}}`, false)
	want := []participant.LockTemplate{{Key: "w"}, {Key: "x", Mode: "shared"}, {Key: "y", Mode: "update"}}
	if got := c.Declare(participant.Registration{}).Operations["a"].Locks; !slices.Equal(got, want) {
		t.Errorf("locks = %v, want %v", got, want)
	}
}

func TestPayloadsResolveToDeclaredStatements(t *testing.T) {
	const text = `
operations:
  pay:
    writes: false
    params: &params {id: integer, amount: number, ref: uuid, note: json, tags: "string[]"}
    locks: ["account/{id}", {key: rates, mode: shared}]
    statements:
      - {sql: PAY, args: [amount, id, id, ref, note, tags], expect: {rows: 1}}
  again:
    params: *params
    statements: [{sql: AGAIN, args: id}]
`
	const rest = `"amount":"2.50","ref":"0199C82CC0007ABC8DEF0123456789AB","note":"x","tags":["a"]`
	c := newTestCatalog(t, text, false)
	for payload, want := range map[string]string{
		`{"op":"pay","id":"01",` + rest + `}`:      `PAY [2.5 1 1 "0199c82c-c000-7abc-8def-0123456789ab" "\"x\"" ["a"]]`,
		`{"op":"again","id":1.0,` + rest + `}`:     `AGAIN [1]`,
		`{"op":"pay",` + rest + `}`:                `no: pay: parameter "id" is missing`,
		`{"op":"pay","id":null,` + rest + `}`:      `no: pay: parameter "id" is null`,
		`{"op":"pay","id":"1 OR 1",` + rest + `}`:  `no: pay: parameter "id" is not of type integer`,
		`{"op":"pay","id":1,"id":2,` + rest + `}`:  `no: the payload has the name "id" more than once`,
		`{"op":"pay","id":1,"idd":2,` + rest + `}`: `no: pay has no parameter "idd"`,
		`{"op":"refund"}`:                          `no: "refund" is not an operation of this service, which has: again, pay`,
		`{"statements":[{"sql":"RAW"}]}`:           `no: this service accepts no SQL`,
		`{"id":1}`:                                 `no: the payload has no "op": set it to one of: again, pay`,
		`"{\"op\":\"pay\"}"`:                       `no: the payload is not a JSON object`,
	} {
		c.expect(payload, want)
	}
	extra := `{"op":"pay","id":1,"memo":"x",` + rest + `}`
	if _, err := c.Resolve(t.Context(), "", []byte(extra), 0); err == nil || strings.Contains(err.Error(), "did you mean") {
		t.Errorf("%s: got %v, want an error that suggests no parameter that was given", extra, err)
	}
	declared, err := json.Marshal(c.Declare(participant.Registration{}).Operations["pay"].Locks)
	if want := `[{"key":"account/{id}"},{"key":"rates","mode":"shared"}]`; err != nil || string(declared) != want {
		t.Errorf("declared %s, %v; want %s", declared, err, want)
	}

	c = newTestCatalog(t, text, true)
	c.expect(`{"statements":[{"sql":"RAW"}]}`, "RAW")
	c.expect(`{"op":"again","id":1,"statements":[{"sql":"RAW"}],`+rest+`}`, `no: again has no parameter "statements"`)
	c.Catalog = nil
	c.expect(`{"op":"pay"}`, "no: the payload is not")
}

const (
	oldFile = `
operations:
  same:    {locks: [a], statements: [{sql: OLD}]}
  changed: {locks: [a], statements: [{sql: OLD}]}
  widened: {locks: [a], statements: [{sql: OLD}]}
  removed: {locks: [a], statements: [{sql: OLD}]}
`
	newFile = `
operations:
  same:    {locks: [a], statements: [{sql: NEW}]}
  changed: {locks: [b], statements: [{sql: NEW}]}
  widened: {locks: [a], statements: [{sql: NEW}], params: {id: integer}}
  added:   {locks: [a], statements: [{sql: NEW}]}
`
)

func TestReloadAppliesChangesOnceRegistered(t *testing.T) {
	c := newTestCatalog(t, oldFile, false)
	c.write(newFile, 1) // one poll is not enough, because the file may be half written
	c.expect(`{"op":"added"}`, "no: ")
	c.onRegister = func() error {
		if _, declared := c.Declare(participant.Registration{}).Operations["added"]; !declared {
			t.Error("the new file is not declared")
		}
		for payload, want := range map[string]string{
			`{"op":"same"}`: "OLD", `{"op":"changed"}`: "OLD", `{"op":"removed"}`: "OLD", `{"op":"added"}`: "NEW",
			`{"op":"widened"}`: "OLD", `{"op":"widened","id":1}`: "retry",
		} {
			c.expect(payload, want)
		}
		c.outage = errors.New("unreachable")
		c.expect(`{"op":"changed"}`, "retry")
		c.outage, c.isPending = nil, false // the old locks no longer apply
		c.expect(`{"op":"changed"}`, "retry")
		c.expect(`{"op":"same"}`, "OLD")
		return nil
	}
	c.poll(t.Context())
	c.expect(`{"op":"changed"}`, "NEW")
	c.expect(`{"op":"widened","id":1}`, "NEW")
	c.expect(`{"op":"removed"}`, "no: ")
}

func TestReloadRejectedByCoordinatorKeepsOldOperations(t *testing.T) {
	c, attempts := newTestCatalog(t, oldFile, false), 0
	c.onRegister = func() error {
		attempts++
		return errors.New("rejected")
	}
	c.write(newFile, 5)
	c.isPending = false
	c.expect(`{"op":"changed"}`, "OLD")
	if _, declared := c.Declare(participant.Registration{}).Operations["added"]; declared || attempts != 1 || testutil.ToFloat64(c.valid) != 0 {
		t.Errorf("after %d attempts, the new file is declared: %t", attempts, declared)
	}
}

func TestReloadKeepsLastGoodFile(t *testing.T) {
	c := newTestCatalog(t, oldFile, false)
	expectValid := func(want float64) {
		t.Helper()
		if got := testutil.ToFloat64(c.valid); got != want {
			t.Errorf("the gauge is %v, want %v", got, want)
		}
	}
	for _, text := range []string{"", "operations: [", strings.ReplaceAll(newFile, "NEW", "missing")} {
		c.write(oldFile, 3)
		expectValid(1)
		c.write(text, 3)
		expectValid(0)
		c.expect(`{"op":"changed"}`, "OLD")
	}
	c.missing = "another" // the table has been created
	c.poll(t.Context())
	expectValid(1)
	c.expect(`{"op":"changed"}`, "missing")
}

func TestTagInAConditionGetsAdviceOnNegation(t *testing.T) {
	_, _, err := parseText([]byte("operations:\n  a: {take: t.c, by: id, if: {state: != frozen}}\n"), PostgreSQL, false)
	if err == nil || !strings.Contains(err.Error(), "line 2") || !strings.Contains(err.Error(), "{not: value}") {
		t.Errorf("got %v, want the line and the syntax of a negation", err)
	}
}
