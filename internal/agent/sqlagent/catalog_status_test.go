package sqlagent

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestStatusFollowsTheFile(t *testing.T) {
	file := func(sql string) string { return "operations:\n  a: {statements: [{sql: " + sql + "}]}\n" }
	c := newTestCatalog(t, file("FIRST"), false)
	first := c.Status().Digest
	expect := func(text string, sameDigest bool, problem string) {
		t.Helper()
		c.write(text, 2)
		got := c.Status()
		if (got.Digest == first) != sameDigest || !strings.Contains(got.Error, problem) || problem == "" && got.Error != "" {
			t.Errorf("%q: got %+v after digest %s, want the error %q", text, got, first, problem)
		}
	}
	expect("# a comment\n\n"+file("'FIRST'"), true, "")
	expect("operation: {}", true, "unknown key")
	expect(file("missing"), true, "no such table")
	expect(file("SECOND"), false, "")
	expect(file("FIRST"), true, "")

	c.onRegister = func() error { return errors.New("too many") }
	for range 2 { // the second rejection is remembered from the first
		expect(file("THIRD"), true, "too many")
		expect(file("FIRST"), true, "")
	}
	c.check = func(context.Context, *Statement) error { return ErrUnchecked }
	expect(file("LOCKED"), true, "")
}

func TestStatusNamesDisabledAndDeniedOperations(t *testing.T) {
	c := newTestCatalog(t, "operations:\n  a: {statements: [{sql: A}]}\n  b: {statements: [{sql: B}]}\n", false)
	file := c.versions.Load().current
	file["a"].derived = &derivation{}
	expect := func(result error, names, cause string) {
		t.Helper()
		c.WatchPrivileges(func(context.Context, *Statement) error { return result })
		c.findDenied(t.Context())
		got := c.Status()
		if strings.Join(got.Failing, "") != names || got.FailingCount != len(names) || !strings.Contains(got.FailingCause, cause) {
			t.Errorf("after %v: got %+v, want %q with %q", result, got, names, cause)
		}
		c.expect(`{"op":"a"}`, "A")
	}
	expect(ErrUnchecked, "", "")
	expect(errors.New("denied"), "a", "denied")
	file["b"].disabled.Store(new("no such table"))
	expect(ErrUnchecked, "ab", "denied")
	expect(nil, "b", "no such table")
}
