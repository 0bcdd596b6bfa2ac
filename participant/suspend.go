package participant

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/pool"
)

// An open branch holds resources that other calls need: SQLite's only write lock, or the last connection of a small
// pool. The branch's client may in turn wait for a key held by one of those other transactions. Neither the database
// nor the coordinator can see that deadlock, so it would last until a timeout. To prevent it, a branch that is idle
// while others wait is "suspended": its local transaction is rolled back, and its operations are replayed on its next
// call. If the results equal those already returned, which the branch's lock keys should ensure, the branch continues.
// Otherwise the branch is lost.

// A branch is suspended after it has been idle for suspendAfter. The delay grows to maxSuspendAfter when
// replays fail, since a service's results may contain a timestamp or a random number.
const (
	suspendAfter    = 50 * time.Millisecond
	maxSuspendAfter = 3 * time.Second
)

var errReplayDiverged = errors.New("this open branch yielded to other calls, and its operations returned different results when replayed")

// suspendsIdleBranches reports whether open branches can block all other calls, and so must be suspended.
func (cfg *Config) suspendsIdleBranches() bool {
	conns := pool.MaxOpenConns(cfg.DB)
	return cfg.Dialect.spec.SingleWriter || conns > 0 && conns <= cfg.MaxOpenBranches
}

// suspendAfter returns how long a branch may be idle before it is suspended.
func (o *openBranches) suspendAfter() time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.suspendDelay
}

// connect acquires a connection for a branch.
func (o *openBranches) connect(ctx context.Context) (conn *sql.Conn, disconnect func(), err error) {
	if stats := o.p.cfg.DB.Stats(); stats.InUse < stats.MaxOpenConnections {
		o.mu.Lock()
		o.idleWaitCount = stats.WaitCount
		o.mu.Unlock()
	}
	conn, done, err := pool.Acquire(ctx, o.p.cfg.DB)
	if err != nil {
		return nil, nil, err
	}
	o.mu.Lock()
	o.conns++
	o.mu.Unlock()
	return conn, func() {
		_ = conn.Close()
		done()
		o.mu.Lock()
		o.conns--
		o.mu.Unlock()
	}, nil
}

// hasWaiters reports whether other calls are waiting for resources that open branches hold. The pool
// reveals waiters only through WaitCount, which never decreases. Any waiter counted since the pool
// last had a free connection may still be waiting.
func (o *openBranches) hasWaiters() bool {
	if o.p.branches.DB.HasWaitingWriters() {
		return true
	}
	stats := o.p.cfg.DB.Stats()
	o.mu.Lock()
	defer o.mu.Unlock()
	return stats.MaxOpenConnections > 0 && o.conns >= stats.MaxOpenConnections && stats.WaitCount > o.idleWaitCount
}

// suspend rolls back the branch's local transaction, so that other calls can proceed.
func (o *openBranches) suspend(b *openBranch) {
	o.p.log.Debug("an open branch yields to other calls", "service", o.p.cfg.Service, "transaction", b.key.Transaction, "branch", b.key.Branch)
	o.endTransaction(b)
	b.suspended = true
}

// resume replays the operations of a branch that is suspended. After errReplayDiverged the branch
// is lost. After any other error it is still suspended.
func (p *Participant) resume(ctx context.Context, c *Call, b *openBranch) error {
	if !b.suspended {
		return nil
	}
	err := p.branches.DB.Retry(ctx, p.branches.Working.MaxAttempts, func() (err error) {
		done := false
		defer func() {
			if !done || err != nil { // the service panicked or failed
				p.open.endTransaction(b)
			}
		}()
		err = p.replay(ctx, c, b)
		done = true
		return err
	})
	if err == nil {
		b.suspended = false
		return nil
	}
	if refusal := p.refusalFor(err); refusal != nil {
		err = fmt.Errorf("%w: %s", errReplayDiverged, refusal.Message)
	}
	if errors.Is(err, errReplayDiverged) {
		p.open.mu.Lock()
		p.open.suspendDelay = min(4*p.open.suspendDelay, maxSuspendAfter)
		p.open.mu.Unlock()
	}
	return err
}

func (p *Participant) replay(ctx context.Context, c *Call, b *openBranch) error {
	work, cancel := b.workContext(ctx)
	defer cancel()
	if ended, err := p.open.beginTransaction(work, b, c); err != nil {
		return err
	} else if ended != nil {
		return fmt.Errorf("%w: %s", errReplayDiverged, cmp.Or(ended.Message, "the branch was ended"))
	}
	for i := range b.operations {
		result, err := p.executeOne(work, c, b, b.operations[:i+1])
		if err != nil {
			return err
		}
		if !bytes.Equal(result, b.results[i]) {
			return errReplayDiverged
		}
	}
	err := p.branches.CheckExecuted(work, b.tx.SQL, c.as(outcome.Execute))
	return p.branches.DB.Explain(work, b.tx.Guard, err)
}

// executeOne calls the service's Executor for the last of operations.
func (p *Participant) executeOne(ctx context.Context, c *Call, b *openBranch, operations []json.RawMessage) (json.RawMessage, error) {
	branch := c.branch(operations)
	branch.OnePhase, branch.Executed = false, len(operations)-1
	if err := c.blocked(); err != nil && c.judgment.position == branch.Executed {
		return nil, err
	}
	var result json.RawMessage
	err := p.branches.RunWork(ctx, b.tx.SQL, func() (err error) {
		result, err = p.executor.Execute(ctx, b.tx.SQL, branch)
		return err
	})
	if err == nil {
		err = p.branches.CheckStillGuarded(ctx, b.tx.SQL)
	}
	if err != nil {
		return nil, fmt.Errorf("execute: %w", err)
	}
	result = orNull(result)
	if !json.Valid(result) {
		return nil, fmt.Errorf("the result of operation %d is not valid JSON", branch.Executed)
	}
	return result, nil
}
