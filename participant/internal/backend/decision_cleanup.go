package backend

import (
	"context"
	"database/sql"
	"strings"
	"time"

	"github.com/assent-tx/assent/participant/internal/fence"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// DecisionCleanup is how one database finds and deletes the forgotten rows of local commits.
type DecisionCleanup struct {
	// Find selects ids in order. It takes the first id, the id to stop at, the scope, the shard count, the shard and a limit.
	Find string
	// Remove deletes the rows of some ids.
	Remove func(ctx context.Context, tx *sql.Tx, transactions []string) error
}

// cleanupDriver is the Driver of a database that has an agent.
type cleanupDriver interface{ DecisionCleanup() DecisionCleanup }

// Decisions checks local commits, and deletes their forgotten rows. It first raises two watermarks. That of actions,
// which SQL agents do not otherwise use, tells a check what may be deleted. That of branches tells Evidence, but other
// calls may raise it above a transaction that is still waiting for its check.
type Decisions struct {
	DecisionTable
	DecisionCleanup
	branches, actions *Backend
	forget            fence.Forgetter
}

// StartDecisions starts the deletion for an SQL agent whose backend for branches is b. Call Close to stop it.
func (b *Backend) StartDecisions(actions *Backend, interval time.Duration) *Decisions {
	d := &Decisions{DecisionTable: actions.Driver.(decisionDriver).DecisionTable(), branches: b, actions: actions}
	d.DecisionCleanup = actions.Driver.(cleanupDriver).DecisionCleanup()
	d.forget.Start(b.Log, interval, d.deleteForgotten)
	return d
}

// Close stops the deletion. d may be nil.
func (d *Decisions) Close() {
	if d != nil {
		d.forget.Close()
	}
}

// Observe notes a call's forgotten_below. The forgetter gets it with its scope as a prefix, so that it is never applied
// to another scope. A later incarnation's scope sorts higher.
func (d *Decisions) Observe(h protocol.Home, scope, below, verifiedRun string) {
	if below != "" {
		d.forget.Observe(h, scope+" "+below, verifiedRun)
	}
}

func (d *Decisions) deleteForgotten(ctx context.Context, h protocol.Home, scopedFrom, scopedBelow string) error {
	scope, below, _ := strings.Cut(scopedBelow, " ")
	from, sameScope := strings.CutPrefix(scopedFrom, scope+" ")
	if !sameScope {
		from = ""
	}
	shards := int64(h.Shards)
	err := d.step(ctx, func(ctx context.Context, tx *sql.Tx) error {
		return d.branches.raise(ctx, tx, []mark{{shards, d.branches.ShardScope(h), below}, {shards, d.actions.ShardScope(h), below}})
	})
	for err == nil {
		var ids []string
		err = d.step(ctx, func(ctx context.Context, tx *sql.Tx) error {
			var id string
			ids = nil
			args := []any{from, below, scope, shards, int64(h.Shard), forgetBatchRows}
			err := store.ForEachRow(ctx, tx, d.Find, args, []any{&id}, func() { ids = append(ids, id) })
			if err != nil || len(ids) == 0 {
				return err
			}
			return d.Remove(ctx, tx, ids)
		})
		if len(ids) < forgetBatchRows {
			break
		}
		from = ids[len(ids)-1]
	}
	return err
}

// step runs one local transaction of the deletion.
func (d *Decisions) step(ctx context.Context, f func(context.Context, *sql.Tx) error) error {
	b := d.branches
	ctx, cancel := context.WithTimeout(ctx, b.CallTimeout)
	defer cancel()
	return b.DB.Transact(ctx, b.Bookkeeping, func(tx *sql.Tx) (bool, error) {
		if err := b.checkRun(ctx, tx); err != nil {
			return false, err
		}
		return true, f(ctx, tx)
	})
}
