package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

func (d driver) DecisionTable() backend.DecisionTable {
	return backend.DecisionTable{
		Action: localcommit.MySQLCheck, Confirm: d.confirmMarks, Refuse: insertRefusal,
		Committed:      `SELECT txn FROM assent_v1_decision WHERE committed AND ` + store.AmongMany,
		CommittedAfter: `SELECT txn, coalesce(scope, '') FROM assent_v1_decision WHERE committed AND txn > ? ORDER BY txn LIMIT ?`,
	}
}

// confirmMarks implements backend.DecisionTable.Confirm. It reads the marks without locks, so an uncommitted mark does
// not delay the read.
//
// InnoDB makes a commit visible before the commit is synced, so a mark that was read may not be durable yet.
// confirmMarks therefore also writes a row: only a transaction that writes waits for the log and for the replica when
// it commits.
func (d driver) confirmMarks(ctx context.Context, _ agentlink.Query, transactions []string) (_ backend.Marks, err error) {
	query := []byte(`SELECT txn, committed FROM assent_v1_decision FORCE INDEX (PRIMARY) WHERE txn IN (`)
	for _, transaction := range transactions {
		query = append(appendLiteral(query, transaction), ',')
	}
	query[len(query)-1] = ')'

	t, err := d.server.begin(ctx, sql.LevelReadCommitted, d.B.MinIdle, "", d.server.guards.forCheck())
	if err != nil {
		return nil, err
	}
	defer func() { t.End(ctx, err) }()
	marks := make(backend.Marks, len(transactions))
	var transaction string
	var committed bool
	err = t.readAndCommit(ctx, string(query), []any{&transaction, &committed}, func() { marks[transaction] = committed }, writeToLog)
	if err != nil {
		return nil, fmt.Errorf("look for marks: %w", err)
	}
	return marks, nil
}

// insertRefusal implements backend.DecisionTable.Refuse. It first tests with NOWAIT whether the row is locked, because
// an insert would wait for the lock for at least a second.
func insertRefusal(ctx context.Context, tx *sql.Tx, transaction string) (inserted bool, err error) {
	err = tx.QueryRowContext(ctx, `SELECT 1 FROM assent_v1_decision WHERE txn = ? FOR UPDATE NOWAIT`, transaction).Scan(new(int))
	if !errors.Is(err, sql.ErrNoRows) {
		return false, err
	}
	_, err = tx.ExecContext(ctx, `INSERT INTO assent_v1_decision (txn, committed) VALUES (?, FALSE)`, transaction)
	if IsError(err, duplicateKey) {
		return false, nil
	}
	return err == nil, err
}
