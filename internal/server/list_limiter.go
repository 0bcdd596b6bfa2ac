package server

import (
	"context"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

// pagesAtOnce limits how many list pages are assembled concurrently. Other nodes send the entries of the
// shards that they lead in one piece and hold them in memory until then. With results, that can be tens of
// megabytes per page.
const pagesAtOnce = 2

// inTurn is a Coordinator that queues list requests, so that at most pagesAtOnce run concurrently.
type inTurn struct {
	Coordinator
	turns chan struct{}
}

func newInTurn(c Coordinator) *inTurn {
	return &inTurn{Coordinator: c, turns: make(chan struct{}, pagesAtOnce)}
}

func (p *inTurn) turn(ctx context.Context) (leave func(), err error) {
	select {
	case p.turns <- struct{}{}:
		return func() { <-p.turns }, nil
	case <-ctx.Done():
		return nil, reason.New(reason.Overloaded, "try again later", "too many list requests are in progress")
	}
}

// Transactions implements Coordinator.
func (p *inTurn) Transactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	leave, err := p.turn(ctx)
	if err != nil {
		return wire.TransactionPage{}, err
	}
	defer leave()
	return p.Coordinator.Transactions(ctx, q)
}

// Locks implements Coordinator.
func (p *inTurn) Locks(ctx context.Context, q wire.LockQuery) (wire.LockPage, error) {
	leave, err := p.turn(ctx)
	if err != nil {
		return wire.LockPage{}, err
	}
	defer leave()
	return p.Coordinator.Locks(ctx, q)
}
