// Package sharded is a ledger whose customers are spread over several PostgreSQL databases.
// docs/guides/sharded-databases.md explains it.
package sharded

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/assent-tx/assent"
)

// house is the service whose database has the directory of customers, and the company's own accounts.
const house = "house"

// The accounts in the house's database.
const (
	feeAccount    = 1
	payoutAccount = 2
)

// Ledger runs the transactions of the ledger.
type Ledger struct {
	Client *assent.Client
	DBs    map[string]*sql.DB // each service's primary database, including the house's, for direct reads
}

type payload = map[string]any

// locate returns the service of each account.
func (l *Ledger) locate(ctx context.Context, accounts ...int64) (map[int64]string, error) {
	rows, err := l.DBs[house].QueryContext(ctx, `SELECT account, service FROM directory WHERE account = ANY($1)`, accounts)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	services := map[int64]string{}
	for rows.Next() {
		var account int64
		var service string
		if err := rows.Scan(&account, &service); err != nil {
			return nil, err
		}
		services[account] = service
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	for _, account := range accounts {
		if services[account] == "" {
			return nil, fmt.Errorf("there is no account %d", account)
		}
	}
	return services, nil
}

// submit runs a request at most once, even if its accounts move between attempts. plan looks the accounts up.
func (l *Ledger) submit(ctx context.Context, key string, request any, plan func() ([]assent.Operation, error)) error {
	encoded, err := json.Marshal(request)
	if err != nil {
		return err
	}
	labels := map[string]string{"request": fmt.Sprintf("%x", sha256.Sum256(encoded))}
	for range 3 {
		var operations []assent.Operation
		if operations, err = plan(); err != nil {
			return err
		}
		_, err = l.Client.Submit(ctx, assent.Submission{IdempotencyKey: &key, Labels: labels, Operations: operations})
		if aborted, ok := errors.AsType[*assent.AbortedError](err); ok && aborted.Code == "not_here" {
			// An account has moved since plan looked it up. The move holds its key until the directory shows that.
			if err := l.Client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
				return tx.Lock(ctx, assent.Shared("directory").Of(house))
			}); err != nil {
				return err
			}
			continue
		}
		if rejected, ok := errors.AsType[*assent.Error](err); !ok || rejected.Reason != assent.ReasonIdempotencyKeyConflict {
			return err
		}
		earlier, outcomeErr := l.Client.Outcome(ctx, key)
		switch {
		case outcomeErr != nil:
			return outcomeErr
		case earlier.State == assent.KeyCommitted && earlier.Transaction.Labels["request"] == labels["request"]:
			return nil // the same request has committed, before the move
		case earlier.State != assent.KeyAborted:
			return err
		}
	}
	return err
}
