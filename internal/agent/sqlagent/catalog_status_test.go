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
