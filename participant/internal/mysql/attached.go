package mysql

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/participant/internal/pool"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// attachedBranches keeps the connections that prepared XA transactions are attached to. Losing such a connection is
// safe: the transaction stays prepared, and another connection can end the transaction.
type attachedBranches struct {
	mu       sync.Mutex
	branches map[protocol.BranchKey]*attachedBranch
	watchers sync.WaitGroup
}

type attachedBranch struct {
	*Tx
	since     time.Time     // when it was attached
	free      func()        // called once the connection is released
	taken     chan struct{} // closed to stop the watcher
	unwatched chan struct{} // closed when the watcher no longer uses the connection
}

// pingInterval is how often an attached connection is pinged. The pings keep the server's wait_timeout from closing the
// connection. A failed ping also frees the connection's slot after another process has taken the branch over.
const pingInterval = 500 * time.Millisecond

// add takes over the connection of a prepared transaction.
func (a *attachedBranches) add(key protocol.BranchKey, t *Tx, free func()) {
	// The server has accepted the XID again, so the XID is no longer attached to any earlier connection.
	a.drop(key)
	b := &attachedBranch{Tx: t, since: time.Now(), free: free, taken: make(chan struct{}), unwatched: make(chan struct{})}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.branches == nil {
		a.branches = make(map[protocol.BranchKey]*attachedBranch)
	}
	a.branches[key] = b
	a.watchers.Go(func() { a.watch(key, b) })
}

// watch pings the connection until the branch is taken. If a ping fails, watch removes the branch and discards its
// connection.
func (a *attachedBranches) watch(key protocol.BranchKey, b *attachedBranch) {
	defer close(b.unwatched)
	for err := error(nil); err == nil; {
		select {
		case <-b.taken:
			return
		case <-time.After(pingInterval):
		}
		ctx, cancel := context.WithTimeout(context.Background(), b.server.callTimeout)
		err = b.conn.PingContext(ctx)
		cancel()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.branches[key] == b {
		delete(a.branches, key)
		pool.Discard(b.conn)
		b.free()
	}
}

// take removes a branch and hands its connection to the caller. It returns nil if there is none.
func (a *attachedBranches) take(key protocol.BranchKey) *attachedBranch {
	a.mu.Lock()
	b := a.branches[key]
	delete(a.branches, key)
	a.mu.Unlock()
	if b != nil {
		close(b.taken)
		<-b.unwatched
	}
	return b
}

// End runs XA COMMIT or XA ROLLBACK on the branch's connection, and reports whether that succeeded. It
// returns an error only if the branch is still attached, so that the next call can use the connection.
func (a *attachedBranches) End(ctx context.Context, key protocol.BranchKey, statement string) (ended bool, err error) {
	b := a.take(key)
	if b == nil {
		return false, nil
	}
	switch err := b.endOnPrimary(ctx, statement); {
	case err == nil:
		ended = true
		b.release(ctx)
	case IsError(err, lockWaitTimeout, StatementTimeout): // a backup blocks commits
		a.add(key, b.Tx, b.free)
		return false, fmt.Errorf("%w: the server did not end the branch in time: %w", protocol.ErrOverloaded, err)
	default:
		b.server.Log.Debug("a branch could not be ended on its own connection",
			"transaction", key.Transaction, "branch", key.Branch, "error", err)
		pool.Discard(b.conn)
	}
	b.free()
	return ended, nil
}

// endOnPrimary runs the statement and restores the session. It fails in two cases:
//   - The server is read-only. A privileged account could make a commit there that the next primary never receives.
//   - The server does not sync its logs. The statement still runs and frees the branch's locks, but a crash could undo
//     the statement.
//
// Both checks are part of a request that is needed anyway.
func (b *attachedBranch) endOnPrimary(ctx context.Context, statement string) error {
	if b.bare {
		return b.execLast(ctx, b.conn.ExecContext, failIf(readOnlyCondition)+"; "+statement+"; "+failIf(notSyncingCondition))
	}
	if _, err := b.conn.ExecContext(ctx, statement); err != nil {
		return err
	}
	check := failIf(readOnlyCondition + ` OR ` + notSyncingCondition)
	_, err := b.conn.ExecContext(ctx, check+","+strings.TrimPrefix(b.restore, "SET"))
	b.restored = err == nil
	return err
}

// drop closes a branch's connection, which leaves the branch prepared.
func (a *attachedBranches) drop(key protocol.BranchKey) {
	if b := a.take(key); b != nil {
		pool.Discard(b.conn)
		b.free()
	}
}

// Has reports whether the branch is attached to a connection of this process.
func (a *attachedBranches) Has(key protocol.BranchKey) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.branches[key] != nil
}

// Count returns the number of connections that branches hold.
func (a *attachedBranches) Count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.branches)
}

// newest returns the number of branches, the highest of their transaction ids, and when the last one was attached.
func (a *attachedBranches) newest() (count int, transaction string, attached time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, b := range a.branches { // in any order: the results are maximums
		transaction = max(transaction, key.Transaction)
		if b.since.After(attached) {
			attached = b.since
		}
	}
	return len(a.branches), transaction, attached
}

// Close drops all branches. No call may be in progress.
func (a *attachedBranches) Close() {
	a.mu.Lock()
	keys := slices.Collect(maps.Keys(a.branches))
	a.mu.Unlock()
	for _, key := range keys {
		a.drop(key)
	}
	a.watchers.Wait()
}
