package backend

import (
	"context"
	"sync"
	"time"
)

const (
	// maxGroupChecks keeps a group's statement far below every server's limits.
	maxGroupChecks = 256
	// overlapAfter is the longest that a group waits for the previous group's lookup. A lookup that takes longer has a
	// distant server or has lost its connection, so waiting for that lookup would only add latency.
	overlapAfter = 10 * time.Millisecond
)

// checkGroups combines the lookups of concurrent checks. All checks that arrive while one lookup is running share the
// next lookup. checkGroups is safe for concurrent use.
type checkGroups struct {
	lookUp func(ctx context.Context, transactions []string) (Marks, error)

	mu     sync.Mutex
	newest *checkGroup
}

// checkGroup is the set of checks that share one lookup. The first check to join the group runs the lookup.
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

// run waits for the previous group, and then runs the lookup of group. ctx belongs to the group's first check, so all
// checks of the group fail if that ctx ends. This is acceptable for two reasons: ctx rarely ends, because a check's
// work outlives its call, and the coordinator retries a failed check.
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
