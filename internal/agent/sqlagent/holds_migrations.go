package sqlagent

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/text/logging"
)

// Each time the agent derives its file, it compares the stored holds with the catalog, and plans their moves; see change/hold_move.go.
// holds_move.go carries the plan out.

// holdMover moves the holds of one service. The zero value is for --check: it looks at the holds of all services, and moves none.
// A nil holdMover looks at no holds.
type holdMover struct {
	service   string
	log       *slog.Logger
	minPause  time.Duration // between two plans of the same input; only tests set it
	misplaced atomic.Pointer[[]misplacedHolds]
	planned   chan struct{}  // wakes run
	failures  logging.Streak // of plan

	// Planning reads all holds, so it is repeated before nextPlan only if its input has changed. Catalog.deriving guards both fields.
	input    change.File
	nextPlan time.Time
}

// misplacedHolds is a set of holds, with one target and recipe, that a migration has left behind.
type misplacedHolds struct {
	change.StoredHolds
	count    int
	move     *groupMove            // nil if the agent cannot tell where they belong
	stranded *change.StrandedError // set if move is nil, or if the previous move has failed
}

func (g misplacedHolds) String() string {
	return fmt.Sprintf("a migration has stranded %d of the holds on %s: %v", g.count, g.Target, g.stranded)
}

func (g misplacedHolds) isMoving() bool { return g.move != nil && !g.move.ended.Load() }

func (g misplacedHolds) hasFailed() bool {
	return g.move != nil && g.move.ended.Load() && g.move.failure != nil
}

// latest returns the latest plan.
func (m *holdMover) latest() []misplacedHolds {
	if m == nil || m.misplaced.Load() == nil {
		return nil
	}
	return *m.misplaced.Load()
}

func (m *holdMover) stranded() []misplacedHolds {
	return slices.DeleteFunc(slices.Clone(m.latest()), func(g misplacedHolds) bool { return g.stranded == nil })
}

// endangering returns why the operation must be disabled, or nil.
func (m *holdMover) endangering(in *change.File, op *change.Operation) error {
	for _, g := range m.stranded() {
		if in.Endangers(op, g.stranded) {
			return errors.New(g.String())
		}
	}
	return nil
}

// checkReturn returns an error if expiry might give the holds of a recipe back to the wrong row or column.
func (m *holdMover) checkReturn(recipe string) error {
	for _, g := range m.latest() {
		switch {
		case g.Recipe != recipe:
		case g.stranded != nil && g.stranded.IsAmbiguous:
			return g.stranded
		case g.isMoving(), g.move != nil && g.move.to.Target != g.Target:
			return fmt.Errorf("%w: the holds have yet to move", ErrUnchecked)
		}
	}
	return nil
}

// forget clears the plan. It is called for a file that has nothing to do with holds. Expiry then reports stranded holds
// once they are due.
func (m *holdMover) forget() {
	if m != nil {
		m.misplaced.Store(new([]misplacedHolds))
	}
}

// report adds the stranded holds to the result of --check. Holds that match no operation of the file get only a note,
// because they may belong to another service.
func (m *holdMover) report(report *agent.OperationsReport) {
	for _, g := range m.stranded() {
		if !slices.ContainsFunc(m.input.Operations, func(op *change.Operation) bool { return m.input.Concerns(op, g.stranded) }) {
			report.Notes = append(report.Notes, g.String())
		} else if !slices.Contains(report.Problems, g.String()) {
			report.Problems = append(report.Problems, g.String())
		}
	}
}

// plan finds the misplaced holds. It writes nothing.
func (m *holdMover) plan(ctx context.Context, d deriver, in change.File) {
	if m == nil {
		return
	}
	began := time.Now()
	mayWait := len(m.latest()) == 0 && began.Before(m.nextPlan) || slices.ContainsFunc(m.latest(), misplacedHolds.isMoving)
	if mayWait && reflect.DeepEqual(in, m.input) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	groups, err := m.readGroups(ctx, d)
	m.failures.Report(m.log, err, "cannot compare the holds with the catalog; will retry")
	if err != nil {
		return
	}
	m.input = in
	var misplaced []misplacedHolds
	for _, g := range groups {
		if g = m.planGroup(ctx, d, g); g.move != nil || g.stranded != nil {
			misplaced = append(misplaced, g)
		}
	}
	m.misplaced.Store(&misplaced)
	m.nextPlan = afterPause(m.minPause, time.Since(began))
}

// planGroup sets the fields move and stranded.
func (m *holdMover) planGroup(ctx context.Context, d deriver, g misplacedHolds) misplacedHolds {
	var earlier misplacedHolds
	if at := slices.IndexFunc(m.latest(), func(other misplacedHolds) bool { return other.StoredHolds == g.StoredHolds }); at >= 0 {
		earlier = m.latest()[at]
	}
	to, err := m.input.PlanMove(g.StoredHolds, func(name change.TableName) (*change.Table, error) { return d.readTable(ctx, name) })
	if err != nil && !errors.As(err, &g.stranded) { // the table may be locked, which says nothing new about its holds
		return earlier
	}
	if to == nil || m.service == "" {
		return g
	}
	g.move = &groupMove{
		dialect: m.input.Dialect, table: d.facts.Holds, service: m.service, from: g.StoredHolds, to: to,
		calls: semaphore.NewWeighted(maxMovingCalls), remaining: "TRUE",
	}
	switch {
	case earlier.isMoving(): // continue the move, because isNeeded could overlook the remaining holds
	case earlier.hasFailed():
		g.stranded = to.Unfinished(earlier.move.failure)
	case to.IsTentative && !g.move.isNeeded(ctx):
		g.move = nil
	default:
		g.move.isRepeat = earlier.move != nil && reflect.DeepEqual(to, earlier.move.to)
	}
	return g
}

// readGroups counts the stored holds by target and recipe. It includes the holds that are in use, although they
// cannot move yet.
func (m *holdMover) readGroups(ctx context.Context, d deriver) (groups []misplacedHolds, err error) {
	dialect := d.dialect.ofChanges()
	query := "SELECT target, recipe, count(*) FROM " + dialect.HoldTable() + " WHERE recipe IS NOT NULL"
	if m.service != "" {
		query += " AND service = " + dialect.TextLiteral(m.service)
	}
	err = eachRow(ctx, d.facts.Holds.DB, query+" GROUP BY target, recipe ORDER BY target", func(rows *sql.Rows) error {
		var g misplacedHolds
		err := rows.Scan(&g.Target, &g.Recipe, &g.count)
		groups = append(groups, g)
		return err
	})
	return groups, err
}
