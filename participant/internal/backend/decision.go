package backend

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// DecisionTable is one database's access to the rows of local commits; see package localcommit.
type DecisionTable struct {
	Action string
	// Check returns what a transaction's row says, once the standbys have that row. If there is none, it inserts one
	// that says no. It does not wait for an open local transaction.
	Check func(ctx context.Context, transaction string) (localcommit.Result, error)
	// Committed selects those of evidence.MaxBranches ids whose rows say yes.
	Committed string
}

// decisionDriver is the Driver of a database that has an agent.
type decisionDriver interface{ DecisionTable() DecisionTable }

// readLocalCommits adds the rows of the requested local commits to found. ids are the arguments of Committed.
func (b *Backend) readLocalCommits(ctx context.Context, s store.Querier, ids []any, found map[evidence.Branch]outcome.Row) error {
	driver, ok := b.Driver.(decisionDriver)
	if !ok {
		return nil
	}
	key := evidence.Branch{Branch: evidence.LocalCommit}
	return store.ForEachRow(ctx, s, driver.DecisionTable().Committed, ids, []any{&key.Transaction}, func() {
		found[key] = outcome.Row{State: outcome.Committed}
	})
}

// Unmarked returns the result of a check that has inserted its row, in a transaction at read committed. If that is
// Forgotten, the row must be rolled back.
func (b *Backend) Unmarked(ctx context.Context, tx *sql.Tx, transaction string) (localcommit.Result, error) {
	var watermark sql.NullString
	err := tx.QueryRowContext(ctx, b.Queries.ReadForgottenAction, b.FirstScope, int64(protocol.RandA(transaction))).Scan(&watermark)
	switch {
	case err != nil:
		return "", fmt.Errorf("read watermark: %w", err)
	case transaction < watermark.String:
		return localcommit.Forgotten, nil
	}
	return localcommit.RolledBack, nil
}
