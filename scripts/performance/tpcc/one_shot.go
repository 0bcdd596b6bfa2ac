package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/assent-tx/assent"
)

// runInOneShot runs a transaction in a single step. No call can use the result of another, so the client must know the
// data that never changes: the prices, and the customers' ids. The calls still return their rows.
func (t terminal) runInOneShot(ctx context.Context, k kind) error {
	w, d := t.between(1, t.size.warehouses), t.between(1, districts)
	c := t.popularCustomer()
	if k == orderStatus {
		_, err := t.tx.now(ctx, readLastOrder.with(w, d, c), readCustomer.with(w, d, c))
		return err
	}
	if k == payment {
		cents := t.between(100, 500_000)
		const unknownBalance = 0
		return t.tx.atCommit(ctx, creditWarehouse.with(w, cents), creditDistrict.with(w, d, cents),
			debitCustomer.with(w, d, c, cents), addPayment.with(w, d, c, cents, unknownBalance))
	}
	ids, counts := t.fillCart()
	if slices.Max(ids) > t.size.items {
		return errUnknownItem
	}
	amounts := make([]int, len(ids))
	for i, id := range ids {
		amounts[i] = counts[i] * price(id)
	}
	return t.tx.atCommit(ctx,
		readTax.with(w), drawOrder.with(w, d), readCustomer.with(w, d, c), readPrices.with(ids), takeStock.with(w, ids, counts),
		addDrawnOrder.with(w, d, c, len(ids)), queueDrawnDelivery.with(w, d), addDrawnLines.with(w, d, ids, counts, amounts))
}

// oneShotSession submits the calls of its only step as a whole transaction.
type oneShotSession struct{ client *assent.Client }

func (s oneShotSession) atCommit(ctx context.Context, calls ...call) error {
	_, err := s.now(ctx, calls...)
	return err
}

func (s oneShotSession) now(ctx context.Context, calls ...call) ([]rows, error) {
	submission := assent.Submission{Completed: true}
	for _, c := range calls {
		submission.Operations = append(submission.Operations, c.forAssent())
	}
	committed, err := s.client.Submit(ctx, submission)
	for attempt := 1; attempt < maxAttempts && isRetryable(err); attempt++ {
		committed, err = s.client.Submit(ctx, submission)
	}
	if err != nil {
		return nil, err
	}
	byService := map[string][]json.RawMessage{}
	for _, b := range committed.Branches {
		byService[b.Service] = b.RawResults
	}
	encoded := make([]json.RawMessage, len(calls))
	for i, c := range calls {
		encoded[i] = json.RawMessage("null") // a branch without any rows has no results
		if service := databaseNames[c.database]; len(byService[service]) > 0 {
			encoded[i], byService[service] = byService[service][0], byService[service][1:]
		}
	}
	return decodeResults(calls, encoded)
}

func isRetryable(err error) bool {
	aborted, ok := errors.AsType[*assent.AbortedError](err)
	return ok && aborted.Retryable()
}
