package sharded

import (
	"context"
	"maps"
	"slices"

	"github.com/assent-tx/assent"
)

const feeCents = 10

// Transfer moves cents between two customers, and charges the payer a fee. It is safe to repeat with the same id.
func (l *Ledger) Transfer(ctx context.Context, id string, from, to, cents int64) error {
	key := "transfer/" + id
	return l.submit(ctx, key, []int64{from, to, cents}, func() ([]assent.Operation, error) {
		at, err := l.locate(ctx, from, to)
		return []assent.Operation{
			{Service: at[from], Payload: payload{"op": "debit", "account": from, "cents": cents + feeCents, "reference": key}},
			{Service: at[to], Payload: payload{"op": "credit", "account": to, "cents": cents, "reference": key}},
			{Service: house, Payload: payload{"op": "fee", "account": feeAccount, "amount": feeCents}},
		}, err
	})
}

// Payout pays each account its cents from the house: either all accounts, or none.
func (l *Ledger) Payout(ctx context.Context, id string, cents map[int64]int64) error {
	key, accounts := "payout/"+id, slices.Sorted(maps.Keys(cents))
	return l.submit(ctx, key, cents, func() (operations []assent.Operation, err error) {
		at, err := l.locate(ctx, accounts...)
		if err != nil {
			return nil, err
		}
		groups := map[string][]int64{}
		for _, account := range accounts {
			groups[at[account]] = append(groups[at[account]], account)
		}
		var total int64
		for _, service := range slices.Sorted(maps.Keys(groups)) {
			for list := range slices.Chunk(groups[service], 256) {
				amounts := make([]int64, len(list))
				for i, account := range list {
					amounts[i] = cents[account]
					total += cents[account]
				}
				credit := payload{"op": "credit_many", "accounts": list, "cents": amounts, "reference": key}
				operations = append(operations, assent.Operation{Service: service, Payload: credit})
			}
		}
		fund := payload{"op": "fund", "account": payoutAccount, "amount": total}
		return append(operations, assent.Operation{Service: house, Payload: fund}), nil
	})
}
