package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"strings"
	"testing"
)

func TestCommuteNeedsADialectThatReserves(t *testing.T) {
	op := Operation{
		Locks:   []LockTemplate{{Key: "merchant", Mode: "commute"}},
		Prepare: func(context.Context, *sql.Tx, Request) (json.RawMessage, error) { return nil, nil },
	}
	check := func(d Dialect) error { return dispatcher{operations: map[string]Operation{"credit": op}}.check(&d) }
	if err := check(PostgreSQLPrepared()); err == nil || !strings.Contains(err.Error(), "commute") {
		t.Errorf("with prepared transactions: error = %v, want one about commute", err)
	}
	op.Commit = func(context.Context, *sql.Tx, Request) error { return nil }
	op.Rollback = op.Commit
	if err := check(PostgreSQL()); err != nil {
		t.Errorf("with reservations: %v", err)
	}
}
