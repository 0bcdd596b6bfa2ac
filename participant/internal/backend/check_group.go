package backend

import (
	"context"
	"sync"
	"time"
)

const (
	// maxGroupChecks keeps a group's statement far below every server's limits.
	maxGroupChecks = 256
	// overlapAfter is how long a group waits for the one before it. A slower one is far from its server or has lost
	// its connection, so waiting for it would only add latency.
	overlapAfter = 10 * time.Millisecond
)

// checkGroups lets the checks that arrive while a lookup is running share the next one. It is safe for concurrent use.
type checkGroups struct {
	lookUp func(ctx context.Context, transactions []string) (Marks, error)

	mu     sync.Mutex
	newest *checkGroup
}

// checkGroup is one lookup. Its first member runs it.
type checkGroup struct {
	transactions []string // guarded by checkGroups.mu until closed is set
	closed       bool     // it takes no more members

	done  chan struct{} // closed once marks and err are set
	marks Marks
	err   error
}

// find returns the result of a lookup that includes transaction, and that starts after find was called.
func (g *checkGroups) find(ctx context.Context, transaction string) (Marks, error) {
	group, previous, first := g.join(transaction)
	if first {
		g.run(ctx, group, previous)
		return group.marks, group.err
	}
	select {
	case <-group.done:
		return group.marks, group.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (g *checkGroups) join(transaction string) (group, previous *checkGroup, first bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.newest == nil || g.newest.closed {
		previous, first = g.newest, true
		g.newest = &checkGroup{done: make(chan struct{})}
	}
	group = g.newest
	group.transactions = append(group.transactions, transaction)
	group.closed = len(group.transactions) == maxGroupChecks
	return group, previous, first
}

// run fails the whole group if ctx ends. That is rare, because a check's work outlives its call, and the coordinator retries.
func (g *checkGroups) run(ctx context.Context, group, previous *checkGroup) {
	defer close(group.done)
	if previous != nil {
		select {
		case <-previous.done:
		case <-time.After(overlapAfter):
		}
	}
	g.mu.Lock()
	group.closed = true
	g.mu.Unlock()
	group.marks, group.err = g.lookUp(ctx, group.transactions)
}
