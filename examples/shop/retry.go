package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent"
)

var (
	errAlreadyPlaced = errors.New("already placed")
	errNeedsOperator = errors.New("the order and its payment need checking")
)

// earlierResult returns what became of an order that is already stored. Its row does not prove that it is paid: an
// operator may have forced the abort, or the agent may have checked a copy of the database. The first request cannot
// record that, because it may have ended before the abort.
func (s *shop) earlierResult(ctx context.Context, o order) error {
	for {
		page, err := s.client.Search(ctx, assent.Query{IdempotencyKey: o.key(), NewestFirst: true})
		if err != nil { // also once ctx has ended
			return fmt.Errorf("look up the earlier attempt: %w", err)
		}
		undecided := false
		for _, t := range page.Transactions {
			if t.Committed() {
				return errAlreadyPlaced
			}
			if !t.Aborted() {
				undecided = true
			}
		}
		if !undecided { // do not pay now: the history may only have forgotten the payment
			return fmt.Errorf("%w: it is stored, but Assent knows of no commit", errNeedsOperator)
		}
		time.Sleep(100 * time.Millisecond) // a double click gets here a moment before Assent has checked the COMMIT
	}
}
