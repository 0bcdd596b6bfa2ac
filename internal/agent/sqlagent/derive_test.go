package sqlagent

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/participant"
)

func TestDerivedOperationsFollowTheCatalog(t *testing.T) {
	const before = "operations:\n  same:\n    statements: [{sql: SELECT 1}]\n"
	const after = before + "  debit: {take: account.balance, by: id}\n"
	c := newTestCatalog(t, before, false)
	var outage error
	balance := change.Column{Name: "balance", Kind: change.Float}
	c.readTable = func(context.Context, change.TableName) (*change.Table, error) {
		id := change.Column{Name: "id", Kind: change.Integer, Bits: 32}
		return &change.Table{Schema: "public", Name: "account", Keys: [][]string{{"id"}}, Columns: []change.Column{id, balance}}, outage
	}
	expect := func(when, want string) {
		t.Helper()
		payload, _ := declare.Fields([]byte(`{"op":"debit","id":1,"amount":100}`))
		got := "runs"
		if _, err := c.invoke(t.Context(), "debit", payload, 0); errors.Is(err, participant.ErrOverloaded) {
			got = "retry"
		} else if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}

	c.write(after, 2)
	expect("after a reload with a float", "not an operation of this service")
	balance.Kind, balance.Bits = change.Integer, 32
	c.write(after, 1)
	expect("once the column is an integer", "runs")

	balance.Bits, outage = 16, ErrUnchecked
	c.rederive(t.Context())
	expect("while the catalog cannot be read", "runs")
	outage = nil
	c.rederive(t.Context())
	expect("until the narrower form is registered", "retry")
	c.installRederived(t.Context())
	expect("with the narrower form", "must be at most 16")

	balance.Bits = 64
	c.rederive(t.Context())
	c.write(before, 2)
	c.installRederived(t.Context())
	expect("after the file has dropped it", "not an operation of this service")
}
