package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

func (d driver) DecisionTable() backend.DecisionTable {
	complete := completeGuard(hasIdentity(d.B), append([]string{"assent_local.decision"}, ownTables...)...)
	// planOnce is a separate statement, because a statement is planned before its own settings apply.
	opening, guard := bind(planOnce), bind(`SELECT `+complete)
	confirm := func(ctx context.Context, query agentlink.Query, transactions []string) (backend.Marks, error) {
		return marksIn(query(ctx, opening, guard, bind(readMarks, strings.Join(transactions, ","))))
	}
	return backend.DecisionTable{
		Action: localcommit.PostgreSQLCheck, Confirm: confirm, Refuse: insertRefusal, Complete: `SELECT ` + complete,
		Committed:      numbered(`SELECT txn FROM assent_local.decision WHERE committed AND ` + store.AmongMany),
		CommittedAfter: `SELECT txn, coalesce(scope, '') FROM assent_local.decision WHERE committed AND txn > $1 ORDER BY txn LIMIT $2`,
	}
}

// planOnce makes the server plan a prepared statement only once. That plan uses the keys even if the tables were
// empty when it was made.
const planOnce = `SELECT set_config('plan_cache_mode', 'force_generic_plan', true), set_config('enable_seqscan', 'off', true),
	set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true)`

// readMarks is one statement, so the server that shows the rows is the one that waits for its standbys.
const readMarks = `SELECT txn, committed FROM assent_local.decision
	WHERE txn = ANY (string_to_array($1, ',')) AND (SELECT count(*) FROM (` + replicated + `) locked) >= 0`

func marksIn(rows [][][]byte, err error) (backend.Marks, error) {
	if err != nil {
		return nil, fmt.Errorf("look for marks: %w", err)
	}
	marks := make(backend.Marks, len(rows))
	for _, row := range rows {
		marks[string(row[0])] = string(row[1]) == "t"
	}
	return marks, nil
}

// awaitOpenMark sets the timeouts so that only the lock timeout can end the wait for an uncommitted mark. Any other
// timeout would count as a failure of the check, and therefore as an outage. awaitOpenMark is a separate statement,
// because a statement's timer starts before its own settings apply. transaction_timeout is new in version 17.
var awaitOpenMark = `SELECT set_config('statement_timeout', '0', true),
	CASE WHEN current_setting('transaction_timeout', true) IS NOT NULL THEN set_config('transaction_timeout', '0', true) END
	FROM ` + setLockTimeout(duplicateWait)

func insertRefusal(ctx context.Context, tx *sql.Tx, transaction string) (inserted bool, err error) {
	if _, err := tx.ExecContext(ctx, awaitOpenMark); err != nil {
		return false, err
	}
	// ON CONFLICT names its target, so that the insert fails while the table lacks its primary key.
	err = tx.QueryRowContext(ctx,
		`INSERT INTO assent_local.decision (txn, committed) VALUES ($1::text, FALSE) ON CONFLICT (txn) DO NOTHING RETURNING TRUE`,
		transaction).Scan(&inserted)
	if errors.Is(err, sql.ErrNoRows) {
		return false, nil
	}
	return inserted, err
}
