package sqlagent

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestForgottenPartsAreWarnedAbout(t *testing.T) {
	for _, c := range []struct {
		operation, want string
		unsafe          bool
	}{
		{`params: {n: integer}, statements: [{sql: SELECT 1}]`, "nothing uses the parameter n", false},
		{`params: {n: integer}, locks: ["k/{n}"], statements: [{sql: SELECT 1}]`, "", false},
		{`params: {n: integer}, reserve: [{sql: SELECT 1}]`, "has no confirm", true},
		{`params: {n: integer}, reserve: [{sql: SELECT 1}], confirm: []`, "nothing uses the parameter n", false},
		{`statements: [{sql: DELETE FROM t, expect: }]`, "expect is empty", true},
		{`locks: [{key: k, mode: shared}], writes: true, reserve: [{sql: SELECT hold(1)}]`, "the function in reserve", true},
		{`reserve: [{sql: DELETE FROM t}]`, "has no cancel", true},
		{`reserve: [{sql: "SELECT set_config('role', 'a', true)"}], cancel: [{sql: SELECT 1}]`, "lacks the set_config('role'", true},
		{`reserve: [{sql: "SELECT set_config(lower('A.b'), '', true)"}], confirm: [{sql: SELECT 1}]`, "lacks the set_config of", true},
		{`reserve: [{sql: "SELECT set_config('A.b', '', true)"}], confirm: [{sql: "SELECT set_config('a.B', '', true)"}]`, "", false},
		{`reserve: [{sql: "SELECT set_config('lock_timeout', '9', true), 'set_config('"}], confirm: [{sql: SELECT 1}]`, "", false},
		{`reserve: [{sql: INSERT INTO t VALUES ($1), args: [assent.transaction]}], cancel: []`, "has no confirm", true},
		{`reserve: [{sql: INSERT INTO t VALUES ($1), args: [assent.transaction]}], cancel: [], confirm: []`, "", false},
		{`reserve: [{sql: DELETE FROM t}], cancel: []`, "", false},
		{`cancel: [{sql: DELETE FROM t}]`, "no reserve", true},
		{`cancel: [{sql: SELECT release(1)}]`, "no reserve", true},
		{`reserve: [], cancel: [{sql: DELETE FROM t}]`, "", false},
		{`reserve: [{sql: SELECT hold(1)}]`, "the function in reserve", true},
		{`reserve: [{sql: SELECT * FROM bank.hold(1)}]`, "the function in reserve", true},
		{`reserve: [{sql: SELECT 1 WHERE hold(1)}]`, "the function in reserve", true},
		{`reserve: [{sql: SELECT hold(id) FROM t WHERE id = 1}]`, "the function in reserve", true},
		{`reserve: [{sql: SELECT "hold"(1)}]`, "the function in reserve", true},
		{`reserve: [{sql: SELECT * FROM "My bank"."Hold" (1)}]`, "the function in reserve", true},
		{`reserve: [{sql: SELECT count(*) FROM t}, {sql: SELECT EXISTS (SELECT 1 FROM t)}, {sql: SELECT 'hold(1)'}]`, "", false},
		{`locks: [{key: k, mode: shared}], reserve: [{sql: SELECT balance(1)}]`, "", false},
		{`locks: [{key: k, mode: update}], reserve: [{sql: SELECT balance(1)}]`, "", false},
		{`locks: [{key: k, mode: update}], statements: [{sql: SELECT n FROM t FOR UPDATE NOWAIT}]`, "", false},
		{`locks: [{key: k, mode: update}], reserve: [{sql: SET LOCAL jit = off}, {sql: CALL balance(1)}]`, "", false},
		{`locks: [{key: k, mode: update}], statements: [{sql: UPDATE t SET n = 1}]`, "writes under the mode update", true},
		{`locks: [{key: k, mode: update}], confirm: [{sql: UPDATE t SET n = 1}]`, "writes under the mode update", true},
		{`locks: [{key: k, mode: update}, t], statements: [{sql: UPDATE t SET n = 1}]`, "", false},
		{`locks: [{key: k, mode: shared}], statements: [{sql: INSERT INTO t VALUES (1)}]`, "", false},
		{`locks: [{key: k, mode: shared}], confirm: [{sql: DELETE FROM t}]`, "", false},
		{`locks: [{key: k, mode: shared}], statements: [{sql: SELECT n FROM t FOR UPDATE}]`, "", false},
		{`locks: [{key: k, mode: shared}, t], statements: [{sql: INSERT INTO t VALUES (1)}]`, "", false},
		{`reserve: [{sql: SELECT sum(n) FROM t}, {sql: SELECT pg_advisory_xact_lock(1)}]`, "", false},
	} {
		file, warnings, err := parseFile([]byte("operations: {a: {"+c.operation+"}, b: {statements: [{sql: SELECT 1}]}}"), PostgreSQL)
		got, risks := strings.Join(warnings, "\n"), file.unsafeOperations()
		if err != nil || (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: warnings %q, error %v; want %q", c.operation, got, err, c.want)
		}
		if (risks["a"] != "") != c.unsafe || risks["b"] != "" {
			t.Errorf("%s: unsafe operations = %q, want a only if %t", c.operation, risks, c.unsafe)
		}
	}
}

func TestMissingPhaseDisablesItsOperation(t *testing.T) {
	for phases, want := range map[string]string{
		`reserve: [{sql: UPDATE t SET n = 1}]`:                           "a has no cancel",
		`reserve: [{sql: DELETE FROM t}], confirm: [{sql: SELECT 1}]`:    "a has no cancel",
		`cancel: [{sql: DELETE FROM t}]`:                                 "a has a cancel but no reserve",
		`reserve: [{sql: DELETE FROM t}], cancel: []`:                    "",
		`reserve: [], cancel: [{sql: DELETE FROM t}]`:                    "",
		`reserve: [{sql: SELECT hold(1)}]`:                               "a has no cancel",
		`cancel: [{sql: SELECT release(1)}]`:                             "a has a cancel but no reserve",
		`reserve: [{sql: SELECT n FROM t WHERE (id = 1) FOR UPDATE}]`:    "",
		`reserve: [{sql: "SELECT '(delete me)', replace(s, 1) FROM t"}]`: "",
		`confirm: [{sql: DELETE FROM t}]`:                                "",
	} {
		c := newTestCatalog(t, "operations: {a: {"+phases+"}, b: {confirm: [{sql: SELECT 1}]}}", false)
		_, err := c.plan(t.Context(), "", []json.RawMessage{json.RawMessage(`{"op":"a"}`)})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), "a is disabled: line 1: operation "+want) {
			t.Errorf("%s: error %v, want %q", phases, err, want)
		}
		if disabled := c.disabledOperations(); (disabled["a"] == "") != (want == "") || disabled["b"] != "" {
			t.Errorf("%s: the disabled operations are %q", phases, disabled)
		}
	}
}

func TestInvalidExampleIsRejectedWithItsLine(t *testing.T) {
	const file = "operations:\n a:\n  params: {id: {type: integer, min: 1}}\n  reserve: [{sql: SELECT $1, args: [id]}]\n  example: "
	for _, example := range []string{"{}", "{id: 0}", "{id: 1, other: 2}", "{op: b, id: 1}", "[{id: 1}]", "null"} {
		if _, _, err := parseFile([]byte(file+example), PostgreSQL); err == nil || !strings.HasPrefix(err.Error(), "line 5: ") {
			t.Errorf("%s: error = %v, want one for line 5", example, err)
		}
	}
}

func TestMisusedRehearseIsRejectedWithItsLine(t *testing.T) {
	for _, fields := range []string{
		"rehearse: never, confirm: [{sql: SELECT 1}]", "rehearse: , confirm: [{sql: SELECT 1}]",
		"rehearse: false, statements: [{sql: SELECT 1}]", "may_differ: [n], statements: [{sql: SELECT 1}]",
	} {
		_, _, err := parseFile([]byte("operations:\n a: {"+fields+"}"), PostgreSQL)
		if err == nil || !strings.HasPrefix(err.Error(), "line 2: rehearse ") {
			t.Errorf("%s: error = %v", fields, err)
		}
	}
}
