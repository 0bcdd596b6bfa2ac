package backend

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/participant/internal/fence"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// DecisionCleanup is how one database finds and deletes the forgotten rows of local commits.
type DecisionCleanup struct {
	// Page is Queries.Page for these rows.
	Page string
	// Find selects ids and their scopes in order. It takes the first and the last id, the watermark, two scopes, the shard
	// count, the shard and a limit.
	Find string
	// FindJoint selects the ids and scopes of marks. It takes the id before the first, the last id, and a pattern of scopes.
	FindJoint string
	// NewestJoint selects the highest id of a mark. It takes an id above that, and a pattern of scopes.
	NewestJoint string
	// Remove deletes the marks of some ids. It spares a row that says no, which may have replaced a mark after a failover.
	Remove func(ctx context.Context, tx *sql.Tx, transactions []string) error
	// Namesake names another installation that may write marks for a service with the same name, or returns "". It is
	// nil if installations cannot share the table.
	Namesake func(ctx context.Context, tx *sql.Tx) (string, error)
}

// cleanupDriver is the Driver of a database that has an agent.
type cleanupDriver interface{ DecisionCleanup() DecisionCleanup }

// Decisions checks local commits, and deletes their forgotten rows. Before it deletes rows, it raises two watermarks. A
// check reads the watermark of actions, which SQL agents do not otherwise use, to learn which rows may be gone.
// Evidence reads the watermark of branches for the same purpose. A check cannot use the watermark of branches, because
// other calls may raise it above a transaction that is still waiting for its check.
//
// No mark can be inserted below the watermark of actions, whatever the mark's scope. So all incarnations can share one
// record of the deletion's progress.
type Decisions struct {
	DecisionTable
	DecisionCleanup
	branches, actions *Backend
	forget            fence.Forgetter
	warnOfNamesake    sync.Once
}

// StartDecisions starts the deletion for an SQL agent whose backend for branches is b. Call Close to stop it.
func (b *Backend) StartDecisions(actions *Backend, interval time.Duration) *Decisions {
	d := &Decisions{DecisionTable: actions.Driver.(decisionDriver).DecisionTable(), branches: b, actions: actions}
	d.DecisionCleanup = b.Driver.(cleanupDriver).DecisionCleanup()
	d.forget.Start(b.Log, interval, d.deleteForgotten)
	return d
}

// Close stops the deletion. d may be nil.
func (d *Decisions) Close() {
	if d != nil {
		d.forget.Close()
	}
}

// Observe notes a check's forgotten_below.
func (d *Decisions) Observe(h protocol.Home, w fence.Watermark, verifiedRun string) {
	d.forget.ObserveWatermark(h, w, verifiedRun)
}

// Failure reports whether the deletion keeps failing. d may be nil.
func (d *Decisions) Failure() cleanup.Failure {
	if d == nil {
		return cleanup.Failure{}
	}
	return d.forget.Failure()
}

func (d *Decisions) deleteForgotten(ctx context.Context, h protocol.Home, from string, w fence.Watermark) (string, error) {
	b, shards := d.branches, int64(h.Shards)
	m := &forgottenMarks{
		Decisions: d, home: h, below: w.Below,
		own: localcommit.OwnScope(b.Service, w.Token, w.Cluster, b.Identity), shared: localcommit.Scope(b.Service, w.Token),
	}
	round := deletion{
		Backend: b, below: w.Below, progress: b.FirstScope + markScopeOffset + int64(h.Shard),
		page: d.Page, first: m.first, remove: m.remove,
		watermarks: func(context.Context, *sql.Tx) ([]mark, error) {
			return []mark{{shards, b.ShardScope(h), w.Below}, {shards, d.actions.ShardScope(h), w.Below}}, nil
		},
	}
	return round.run(ctx, from)
}

// forgottenMarks are the marks that one round may delete.
type forgottenMarks struct {
	*Decisions
	home        protocol.Home
	below       string
	own, shared string // the two forms of the scope
}

// find returns up to limit ids, and whether any of their marks has the shared scope.
func (m *forgottenMarks) find(ctx context.Context, q store.Querier, from, to string, limit int) (ids []string, anyShared bool, err error) {
	var id, scope string
	args := []any{from, to, m.below, m.own, m.shared, int64(m.home.Shards), int64(m.home.Shard), limit}
	err = store.ForEachRow(ctx, q, m.Find, args, []any{&id, &scope}, func() {
		ids = append(ids, id)
		anyShared = anyShared || scope != m.own
	})
	return ids, anyShared, err
}

func (m *forgottenMarks) first(ctx context.Context, q store.Querier, from, to string) (string, error) {
	ids, _, err := m.find(ctx, q, from, to, 1)
	if len(ids) == 0 {
		return "", err
	}
	return ids[0], err
}

// remove deletes the forgotten marks in a range of ids. It keeps the marks with the shared scope if they may belong to
// another installation, because that installation's checks need them.
func (m *forgottenMarks) remove(ctx context.Context, tx *sql.Tx, from, to string) error {
	ids, anyShared, err := m.find(ctx, tx, from, to, forgetScanRows)
	if err != nil || len(ids) == 0 {
		return err
	}
	if !anyShared || m.Namesake == nil {
		return m.Remove(ctx, tx, ids)
	}
	other, err := m.Namesake(ctx, tx)
	if err != nil {
		return fmt.Errorf("look for other installations: %w", err)
	}
	if other == "" {
		return m.Remove(ctx, tx, ids)
	}
	m.warnOfNamesake.Do(func() {
		m.branches.Log.Warn("marks that do not name their installation are kept, because they may belong to another one in this database: "+
			"upgrade all nodes and agents, and see docs/reference/sql.md#the-table-of-marks", "other", other)
	})
	m.shared = m.own
	return m.remove(ctx, tx, from, to)
}
