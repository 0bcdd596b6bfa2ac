package participant

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
)

// An open branch runs at read committed, whatever Config.Isolation and the session's default say. A stricter level would be
// wrong there, because its snapshot would precede the locks of later steps. Work that relies on a stricter level therefore
// gets a warning.

const isolationLoweredWarning = "ISOLATION_LOWERED: an operation that a client runs before the commit (Now) runs at read committed, " +
	"so only its lock keys isolate it: check that they cover everything that it reads, and then set Config.Isolation to " +
	"sql.LevelReadCommitted, or have clients defer the operation"

// isolationCheck warns once if an open branch runs below the level that the service expects.
type isolationCheck struct {
	log         *slog.Logger
	chosen      sql.IsolationLevel // Config.Isolation, before it gets its default
	readDefault string             // see Dialect.readDefaultIsolation
	done        atomic.Bool
}

// newIsolationCheck returns nil if the service needs no check. An agent needs none, because it runs no application's code.
func newIsolationCheck(cfg *Config, chosen sql.IsolationLevel, isAgent bool) *isolationCheck {
	if isAgent || cfg.Dialect.spec.SingleWriter {
		return nil
	}
	return &isolationCheck{log: cfg.Logger.With("service", cfg.Service), chosen: chosen, readDefault: cfg.Dialect.readDefaultIsolation}
}

// run takes the transaction of an open branch. It queries the database only until it has succeeded once.
func (c *isolationCheck) run(ctx context.Context, tx *sql.Tx) error {
	if c == nil || c.done.Load() {
		return nil
	}
	expected := strings.ToLower(c.chosen.String())
	if c.chosen == sql.LevelDefault && c.readDefault != "" {
		if err := tx.QueryRowContext(ctx, c.readDefault).Scan(&expected); err != nil {
			return fmt.Errorf("read the default isolation level: %w", err)
		}
	}
	isFirst := !c.done.Swap(true)
	if isFirst && (expected == "repeatable read" || expected == "serializable") {
		c.log.WarnContext(ctx, isolationLoweredWarning, "expected", expected)
	}
	return nil
}
