package sqlagent

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// Each time the agent derives its file, it first compares the stored holds with the catalog; see change/hold_move.go. So the holds
// have moved before the operations that fit a migration take effect. holds_move.go has the SQL.

// maxMoves is how many moves one hold can need: one for its names, and one for its key.
const maxMoves = 2

// holdMover moves the holds of one service. The zero value is for --check: it looks at the holds of all services, and moves none.
// A nil holdMover looks at no holds.
type holdMover struct {
	service  string
	log      *slog.Logger
	stranded atomic.Pointer[strandedHolds]

	mu sync.Mutex
	// A look reads all holds, so it is repeated before nextLook only if its input has changed.
	input    lookInput
	nextLook time.Time
}

// lookInput is the part of a file and the catalog that decides where holds move.
type lookInput struct {
	tables        map[change.TableName]*change.Table
	renames       *change.Renames
	heldColumns   []string
	isProvisional bool
}

func lookInputOf(in *change.File) lookInput {
	return lookInput{in.Tables, in.Renames(), in.HeldColumns(), in.IsProvisional}
}

// covers reports whether a look with this input makes every move that a look with the other would. It compares contents, because
// a file that has a mistake is parsed again twice a second.
func (l lookInput) covers(other lookInput) bool {
	other.isProvisional = other.isProvisional && l.isProvisional
	return reflect.DeepEqual(l, other)
}

// holdGroup is the holds that have one target and recipe.
type holdGroup struct {
	change.StoredHolds
	count int
}

// strandedGroup is holds that the agent can neither return nor move.
type strandedGroup struct {
	holdGroup
	cause        *change.StrandedError
	concernsFile bool
	transient    bool // their move was interrupted
}

func (s strandedGroup) String() string {
	return fmt.Sprintf("a migration has stranded %d of the holds on %s: %v", s.count, s.Target, s.cause)
}

// endangeredError says that stranded holds disable an operation.
type endangeredError string

func (e endangeredError) Error() string { return string(e) }

type strandedHolds []strandedGroup

// endangering returns why the operation must be disabled or must wait, or nil.
func (all strandedHolds) endangering(in *change.File, op *change.Operation) error {
	for _, s := range all {
		switch {
		case !in.Endangers(op, s.cause):
		case s.transient:
			return fmt.Errorf("%w: %s", ErrUnchecked, s)
		default:
			return endangeredError(s.String())
		}
	}
	return nil
}

// latest returns the result of the latest look that has succeeded.
func (m *holdMover) latest() strandedHolds {
	if m == nil {
		return nil
	}
	if stranded := m.stranded.Load(); stranded != nil {
		return *stranded
	}
	return nil
}

// ambiguity returns an error if the holds of a recipe would return to a row that they may not stand for.
func (m *holdMover) ambiguity(recipe string) error {
	for _, s := range m.latest() {
		if s.Recipe == recipe && s.cause.IsAmbiguous {
			return s.cause
		}
	}
	return nil
}

// forget is for a file that has nothing to do with holds. Expiry then reports stranded holds once they are due.
func (m *holdMover) forget() {
	if m != nil {
		m.stranded.Store(nil)
	}
}

// report adds the stranded holds to the result of --check. Those that resemble nothing in the file may be another service's.
func (m *holdMover) report(report *agent.OperationsReport) {
	for _, s := range m.latest() {
		if !s.concernsFile {
			report.Notes = append(report.Notes, s.String())
		} else if !slices.Contains(report.Problems, s.String()) {
			report.Problems = append(report.Problems, s.String())
		}
	}
}

// follow moves the holds that a migration has left behind, and records those that are stranded.
func (m *holdMover) follow(ctx context.Context, d deriver, in *change.File) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	began := time.Now()
	if began.Before(m.nextLook) && m.input.covers(lookInputOf(in)) {
		return
	}
	m.input, m.nextLook = lookInputOf(in), began
	for range maxMoves + 1 {
		found, err := m.look(ctx, d, in)
		if err != nil {
			if m.log != nil {
				m.log.Debug("cannot compare the holds with the catalog; will retry", "error", err)
			}
			return
		}
		m.stranded.Store(&found.stranded)
		if found.moved {
			continue
		}
		if len(found.stranded) == 0 && !found.leftBehind {
			m.nextLook = time.Now().Add(min(countPause*time.Since(began), dormantInterval))
		}
		return
	}
}

// lookResult is what one look has found and done.
type lookResult struct {
	stranded   strandedHolds
	moved      bool
	leftBehind bool // a move has skipped holds, such as those in use
}

// look makes the next move of each group of holds.
func (m *holdMover) look(ctx context.Context, d deriver, in *change.File) (found lookResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	groups, err := m.readGroups(ctx, d)
	if err != nil {
		return found, err
	}
	readTable := func(name change.TableName) (*change.Table, error) { return d.readTable(ctx, name) }
	for _, group := range groups {
		var cause *change.StrandedError
		transient := false
		move, err := in.PlanMove(group.StoredHolds, readTable)
		if err != nil && !errors.As(err, &cause) { // the table may be locked, which says nothing new about its holds
			if at := slices.IndexFunc(m.latest(), func(s strandedGroup) bool { return s.Recipe == group.Recipe }); at >= 0 {
				cause, transient = m.latest()[at].cause, m.latest()[at].transient
			}
		}
		if move != nil && m.service != "" {
			count, err := groupMove{in.Dialect, d.facts.Holds, m.service, group.StoredHolds, move}.run(ctx)
			found.leftBehind = found.leftBehind || !move.IsTentative && count < group.count
			if count > 0 {
				found.moved = true
				m.log.Info("holds have followed a migration", "from", group.Target, "to", move.Target, "holds", count)
			}
			if err != nil {
				cause, transient = move.Unfinished(err), ctx.Err() != nil || d.facts.Holds.IsTransient(err)
			}
		}
		if cause != nil {
			concerns := slices.ContainsFunc(in.Operations, func(op *change.Operation) bool { return in.Concerns(op, cause) })
			found.stranded = append(found.stranded, strandedGroup{group, cause, concerns, transient})
		}
	}
	return found, nil
}

// readGroups includes the holds that are in use, although those cannot move yet.
func (m *holdMover) readGroups(ctx context.Context, d deriver) (groups []holdGroup, err error) {
	dialect := d.dialect.ofChanges()
	conditions := []string{"recipe IS NOT NULL"}
	if m.service != "" {
		conditions = append(conditions, "service = "+dialect.TextLiteral(m.service))
	}
	query := "SELECT target, recipe, count(*) FROM " + dialect.HoldTable() +
		" WHERE " + strings.Join(conditions, " AND ") + " GROUP BY target, recipe ORDER BY target"
	err = eachRow(ctx, d.facts.Holds.DB, query, func(rows *sql.Rows) error {
		g := holdGroup{StoredHolds: change.StoredHolds{AreOwn: m.service != ""}}
		err := rows.Scan(&g.Target, &g.Recipe, &g.count)
		groups = append(groups, g)
		return err
	})
	return groups, err
}
