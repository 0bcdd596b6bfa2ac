package server

import (
	"context"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxConcurrentLists limits how many list pages are assembled concurrently. Other nodes send the entries of the
// shards that they lead in one piece and hold them in memory until then. With results, that can be tens of
// megabytes per page.
const maxConcurrentLists = 2

// listLimiter is a Coordinator that queues list requests, so that at most maxConcurrentLists run concurrently.
type listLimiter struct {
	Coordinator
	slots chan struct{}
}

func newListLimiter(c Coordinator) *listLimiter {
	return &listLimiter{Coordinator: c, slots: make(chan struct{}, maxConcurrentLists)}
}

func (p *listLimiter) acquire(ctx context.Context) (leave func(), err error) {
	select {
	case p.slots <- struct{}{}:
		return func() { <-p.slots }, nil
	case <-ctx.Done():
		return nil, flow.Lists.Reject()
	}
}

// Transactions implements Coordinator.
func (p *listLimiter) Transactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	leave, err := p.acquire(ctx)
	if err != nil {
		return wire.TransactionPage{}, err
	}
	defer leave()
	return p.Coordinator.Transactions(ctx, q)
}

// Search implements Coordinator.
func (p *listLimiter) Search(ctx context.Context, q wire.SearchQuery) (wire.SearchPage, error) {
	leave, err := p.acquire(ctx)
	if err != nil {
		return wire.SearchPage{}, err
	}
	defer leave()
	return p.Coordinator.Search(ctx, q)
}

// ExportHistory implements Coordinator.
func (p *listLimiter) ExportHistory(ctx context.Context, q wire.ExportQuery) (wire.ExportPage, error) {
	leave, err := p.acquire(ctx)
	if err != nil {
		return wire.ExportPage{}, err
	}
	defer leave()
	return p.Coordinator.ExportHistory(ctx, q)
}

// Locks implements Coordinator.
func (p *listLimiter) Locks(ctx context.Context, q wire.LockQuery) (wire.LockPage, error) {
	leave, err := p.acquire(ctx)
	if err != nil {
		return wire.LockPage{}, err
	}
	defer leave()
	return p.Coordinator.Locks(ctx, q)
}

// ServiceSummaries implements findings.Summarizer, which embedding the Coordinator would hide.
func (p *listLimiter) ServiceSummaries(ctx context.Context) ([]wire.Service, error) {
	return findings.ServiceSummaries(ctx, p.Coordinator)
}
