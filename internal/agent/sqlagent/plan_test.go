package sqlagent

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/declare"
)

// invoker returns a function that invokes an operation whose lock and statements can use the parameter v.
func invoker(t *testing.T, kind, lock string) func(value string) invocation {
	t.Helper()
	const text = `operations: {a: {params: {v: %q}, locks: [%s], reserve: [&s {sql: "UPDATE t SET n = n + $1", args: v}], confirm: [*s]}}`
	file, _, err := parseFile(fmt.Appendf(nil, text, kind, lock), PostgreSQL)
	if err != nil {
		t.Fatal(err)
	}
	return func(value string) invocation {
		in, err := file.expand("a", declare.Payload{"v": []byte(value)})
		if err != nil {
			t.Fatal(err)
		}
		return in
	}
}

func TestRecordWithoutLocksGetsThoseOfItsKeys(t *testing.T) {
	for kind, value := range map[string]string{
		"integer": `7`, "string": `"Zoë/\"[{"`, "integer[]": `[2, 1]`, "string[]": `["a","B"]`, "uuid": `"0198c0de-0000-7000-8000-00000000000a"`,
	} {
		p := plan{invoker(t, kind, `{key: "a/{v}/b", mode: commute}`)(value)}
		got, want := storedKeyLocks([]reserved{{Keys: p.keys()}}), p.keyLocks()
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("locks of %s = %v, want %v", p.keys(), got, want)
		}
	}
}

func TestOperationsAreRehearsedInOrderOnlyIfTheyShareAnExclusiveKey(t *testing.T) {
	const commute, update = "{key: a/1, mode: commute}", "{key: a/1, mode: update}"
	for locks, want := range map[[2]string]bool{
		{"a/1", "a/1"}: true, {"a", "a/1"}: true, {"", "a/1"}: true, {commute, "a/1"}: true, {commute, "a"}: true,
		{"a/1", "a/10"}: false, {commute, commute}: false, {commute, "{key: a, mode: shared}"}: true,
		{update, update}: true, {update, "a/1"}: true, {update, "a/2"}: false,
	} {
		a, b := invoker(t, "integer", locks[0])("1"), invoker(t, "integer", locks[1])("1")
		for _, p := range []plan{{a, b}, {b, a}} {
			if got := p.dependsOnOwnConfirm(); got != want {
				t.Errorf("%v and then %v: rehearsed = %v, want %v", p[0].locks, p[1].locks, got, want)
			}
		}
	}
}

func TestOnlyUnprovenValuesAreRehearsed(t *testing.T) {
	for _, test := range []struct{ kind, values, want string }{
		{"integer", "1 9 5 1 10 -1 0", "1 9 10 -1"},
		{"integer", "9223372036854775807 9223372036854775808", "9223372036854775807 9223372036854775808"},
		{"number", "1 3 2 2.5", "1 3 2.5"},
		{"boolean", "true true false", "true false"},
		{"string", `"1" "3" "2"`, `"1" "3" "2"`},
		{"string", `"0198c0de-0000-7000-8000-00000000000a" "0198c0de-0000-7000-8000-00000000000b"`, `"0198c0de-0000-7000-8000-00000000000a"`},
		{"integer[]", "[1] [1]", "[1] [1]"},
	} {
		invoke := invoker(t, test.kind, "a")
		var got []string
		for value := range strings.FieldsSeq(test.values) {
			p := plan{invoke(value)}
			if steps := p.prepareSteps(false, false); len(steps) > 1 {
				p.markProven(steps, make([]Result, len(steps)))
				got = append(got, value)
			}
		}
		if strings.Join(got, " ") != test.want {
			t.Errorf("of %s, rehearsed %s; want %s", test.values, got, test.want)
		}
	}
}

func TestStricterIsolationWarnsAboutReservations(t *testing.T) {
	file := operationsFile{"a": invoker(t, "integer", "a")("1").template}
	for isolation, want := range map[string]bool{"auto": false, "read committed": false, "repeatable read": true, "serializable": true} {
		var log strings.Builder
		c := &Catalog{isolation: isolation, log: slog.New(slog.NewTextHandler(&log, nil))}
		c.warnAboutIsolation(file)
		if got := strings.Contains(log.String(), "--isolation does not apply"); got != want {
			t.Errorf("with %s, warned = %v, want %v", isolation, got, want)
		}
	}
}
