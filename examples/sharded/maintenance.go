package sharded

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/assent-tx/assent"
)

// Migrate runs an operation in every database of customers: either in all, or in none.
func (l *Ledger) Migrate(ctx context.Context, name string) error {
	var operations []assent.Operation
	for _, service := range slices.Sorted(maps.Keys(l.DBs)) {
		if service != house {
			operations = append(operations, assent.Operation{Service: service, Payload: payload{"op": name}})
		}
	}
	_, err := l.Client.Submit(ctx, assent.Submission{IdempotencyKey: new("migration/" + name), Operations: operations, Completed: true})
	return err
}

// Move moves a customer's account and entries to another service's database.
func (l *Ledger) Move(ctx context.Context, account int64, to string) error {
	return l.Client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		id := strconv.FormatInt(account, 10)
		if err := tx.Lock(ctx, assent.Exclusive("directory/"+id).Of(house)); err != nil { // no other move
			return err
		}
		at, err := l.locate(ctx, account)
		if err != nil || at[account] == to {
			return err
		}
		from := at[account]
		if err := tx.Lock(ctx, assent.Exclusive("account/"+id).Of(from)); err != nil { // no transfer
			return err
		}
		var row, entries json.RawMessage
		err = l.DBs[from].QueryRowContext(ctx, `
			SELECT to_json(account), (SELECT coalesce(json_agg(entry), '[]') FROM entry WHERE entry.account = $1)
			FROM account WHERE id = $1`, account).Scan(&row, &entries)
		if err != nil {
			return err
		}
		if err := tx.Defer(ctx, to, payload{"op": "move_in", "account": account, "row": row, "entries": entries}); err != nil {
			return err
		}
		if err := tx.Defer(ctx, from, payload{"op": "move_out", "account": account}); err != nil {
			return err
		}
		return tx.Defer(ctx, house, payload{"op": "redirect", "account": account, "service": to})
	}, assent.WithTimeout(10*time.Second), assent.Completed())
}
