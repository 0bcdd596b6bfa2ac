package sqlagent

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/participant"
)

// Holds are moved in the background, in pages. Holds with the same name are always in the same page, because only such
// holds can collide, as when the key [1, 2] becomes [2, 1] in a cart that has both rows. A page is one local
// transaction, which locks only the holds that it moves.
//
// Operations cannot see a hold until it has moved. So a call that names a hold first moves that hold. A claim or free depends on
// all holds of its row, and is retried until the move has ended. Expiry waits too; see checkReturn.

// maxMovingCalls bounds the connections that calls use to move their holds.
const maxMovingCalls = 4

var errMoving = fmt.Errorf("%w: the agent is moving the column's holds after a migration", participant.ErrOverloaded)

// movingPrefix is put before a hold's kind by the first of a page's two updates, and removed by the second. Two holds
// can then swap their row keys without violating the primary key.
const movingPrefix = "~"

// groupMove applies a Move to the holds of one service.
type groupMove struct {
	dialect change.Dialect
	table   HoldTable
	service string
	from    change.StoredHolds
	to      *change.Move
	calls   *semaphore.Weighted
	moved   atomic.Int64
	// isRepeat means that the same move has ended before, and left holds behind. Those holds can stay for a day, so no
	// call waits for them.
	isRepeat bool

	// Only holdMover.run writes the following fields.
	remaining string // the condition for the names that are left
	failure   error  // may be read once ended is set
	ended     atomic.Bool
}

type movingHold struct {
	holdID
	key, newKey string
	hasRow      bool
}

func (m *holdMover) wake() {
	select {
	case m.planned <- struct{}{}:
	default:
	}
}

// run carries out the latest plan. The moves take turns, so a locked table does not stop the others.
func (m *holdMover) run(ctx context.Context) {
	for ctx.Err() == nil {
		var retry <-chan time.Time
		for _, g := range m.latest() {
			if !g.isMoving() {
				continue
			}
			switch names, err := g.move.movePage(ctx, g.move.remaining); {
			case err == nil && len(names) == pageHolds:
				g.move.remaining = "name < " + names[len(names)-1]
				m.wake()
			case errors.Is(err, errRowsSkipped): // a call or another instance has changed a hold first
				retry = time.After(expiryInterval)
			case err != nil && g.move.table.IsTransient(err):
				if g.move.failure == nil && ctx.Err() == nil {
					m.log.Warn("cannot move holds; will retry", "from", g.Target, "error", err)
				}
				g.move.failure, retry = err, time.After(expiryInterval)
			default:
				g.move.failure = err
				g.move.ended.Store(true)
				if count := g.move.moved.Load(); err == nil && count > 0 {
					m.log.Info("holds have followed a migration", "from", g.Target, "to", g.move.to.Target, "holds", count)
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-m.planned:
		case <-retry:
		}
	}
}

// admit returns nil once the holds on which a call depends have moved. Otherwise the call must be retried.
func (m *holdMover) admit(ctx context.Context, in invocation) error {
	for _, g := range m.latest() {
		if !g.isMoving() && !g.hasFailed() {
			continue
		}
		var name string
		switch needsAll, depends := in.derived.HoldTargets[g.move.to.Target]; {
		case needsAll && !g.move.isRepeat, depends && ctx.Value(noWaitKey{}) != nil:
			return errMoving
		case depends && g.isMoving() && json.Unmarshal(in.args[change.HoldParam], &name) == nil:
			if err := g.move.moveName(ctx, name); err != nil {
				return fmt.Errorf("%w: %s", errMoving, err.Error()) // a wrapped error of the database could become a no vote
			}
		}
	}
	return nil
}

func (g *groupMove) moveName(ctx context.Context, name string) error {
	ofName := "name = " + g.dialect.TextLiteral(name)
	if holds, err := g.read(ctx, g.table.DB, narrow(ofName, g.isMovable())); err != nil || len(holds) == 0 {
		return err
	}
	if err := g.calls.Acquire(ctx, 1); err != nil {
		return err
	}
	defer g.calls.Release(1)
	_, err := g.movePage(ctx, ofName)
	return err
}

// isNeeded reports whether a tentative move would change any hold. It tests only the holds that expire next, because
// they are the most likely to predate a migration. It locks nothing.
func (g *groupMove) isNeeded(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, tableWait)
	defer cancel()
	holds, err := g.read(ctx, g.table.DB, fmt.Sprint(g.isMovable(), " AND due_at IS NOT NULL ORDER BY due_at LIMIT ", pageHolds))
	if err == nil {
		holds, err = g.withNewKeys(ctx, g.table.DB, holds)
	}
	if err != nil {
		// After a lasting error, let the move run, so that it reports the error. After a temporary error, the next
		// plan tries again.
		return ctx.Err() == nil && !g.table.IsTransient(err)
	}
	return len(holds) > 0
}

// isMovable returns the SQL condition for the holds to move. It excludes the holds that are in use, because their
// reservations rely on the old spelling.
func (g *groupMove) isMovable() string {
	text := g.dialect.TextLiteral
	return "target = " + text(g.from.Target) + " AND recipe = " + text(g.from.Recipe) + " AND service = " + text(g.service) +
		" AND used_by IS NULL"
}

// movePage moves one page of the holds that meet a condition, in descending order of their names. It returns the page's
// names as SQL literals. Names often ascend with time. The oldest holds then move last, so that isNeeded stays true for
// other instances.
func (g *groupMove) movePage(ctx context.Context, condition string) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	tx, err := g.table.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer tx.Rollback() //nolint:errcheck // a broken connection rolls back too
	query := fmt.Sprintf("SELECT DISTINCT name FROM %s WHERE %s ORDER BY name DESC LIMIT %d",
		holdsByIndex(g.dialect, "hold_name"), narrow(condition, g.isMovable()), pageHolds)
	err = eachRow(ctx, tx, query, func(rows *sql.Rows) error {
		var name string
		err := rows.Scan(&name)
		names = append(names, g.dialect.TextLiteral(name))
		return err
	})
	if err != nil || len(names) == 0 {
		return nil, err
	}
	return names, g.moveAndCommit(ctx, tx, "name IN ("+strings.Join(names, ", ")+")")
}

func (g *groupMove) moveAndCommit(ctx context.Context, tx *sql.Tx, ofNames string) error {
	holds, err := g.read(ctx, tx, narrow(ofNames, g.isMovable()))
	if err == nil && g.to.Old != nil {
		holds, err = g.withNewKeys(ctx, tx, holds)
	}
	if err != nil || len(holds) == 0 {
		return err
	}
	text := g.dialect.TextLiteral
	if err := g.update(ctx, tx, "kind = CONCAT("+text(movingPrefix)+", kind)", "", holds...); err != nil {
		return err
	}
	if err := g.avoidCollisions(ctx, tx, holds, ofNames); err != nil {
		return err
	}
	var newKeys strings.Builder
	found := []string{"NULL"}
	for _, h := range holds {
		newKeys.WriteString(" WHEN " + text(h.key) + " THEN " + text(h.newKey))
		if h.hasRow {
			found = append(found, text(h.key))
		}
	}
	// MySQL assigns from left to right, so recipe must precede row_key.
	assignments := fmt.Sprintf("target = %s, recipe = CASE WHEN row_key IN (%s) THEN %s ELSE %s END, row_key = CASE row_key%s END, "+
		"kind = SUBSTRING(kind, %d), due_at = expires_at, failure = NULL, failing_since = NULL",
		text(g.to.Target), strings.Join(found, ", "), text(g.to.Recipe), text(g.to.RecipeOfOldKey), &newKeys, len(movingPrefix)+1)
	if err := g.update(ctx, tx, assignments, movingPrefix, holds...); err != nil {
		return err
	}
	g.moved.Add(int64(len(holds)))
	return tx.Commit()
}

func (g *groupMove) read(ctx context.Context, q querier, where string) (holds []*movingHold, err error) {
	err = eachRow(ctx, q, "SELECT row_key, name, kind FROM "+g.dialect.HoldTable()+" WHERE "+where, func(rows *sql.Rows) error {
		h := new(movingHold)
		err := rows.Scan(&h.key, &h.name, &h.kind)
		h.newKey, holds = h.key, append(holds, h)
		return err
	})
	return holds, err
}

// withNewKeys looks up the new row key of each hold, and returns the holds that the move changes.
func (g *groupMove) withNewKeys(ctx context.Context, q querier, holds []*movingHold) (changed []*movingHold, err error) {
	candidates := map[string][]*change.HeldRow{}
	for _, h := range holds {
		candidates[h.key] = g.to.Old.Candidates(h.key) // expiry reports a key that fits no row
	}
	newKeys, err := g.findNewKeys(ctx, q, candidates)
	isRenamed := g.to.Target != g.from.Target || g.to.RecipeOfOldKey != g.from.Recipe
	for _, h := range holds {
		if newKey, found := newKeys[h.key]; found {
			h.newKey, h.hasRow = newKey, true
		}
		if isRenamed || h.newKey != h.key || h.hasRow && !g.to.IsTentative {
			changed = append(changed, h)
		}
	}
	return changed, err
}

// findNewKeys maps each old key to the key of its first candidate that exists. Two old keys can name one row, and a query then returns
// only the first. So a candidate is missing only once a query has found nothing.
func (g *groupMove) findNewKeys(ctx context.Context, q querier, candidates map[string][]*change.HeldRow) (map[string]string, error) {
	newKeys := map[string]string{}
	for rank := 0; ; {
		var keys []string
		var rows []*change.HeldRow
		for key, all := range candidates {
			if _, found := newKeys[key]; !found && rank < len(all) {
				keys, rows = append(keys, key), append(rows, all[rank])
			}
		}
		if len(rows) == 0 {
			return newKeys, nil
		}
		known := len(newKeys)
		err := eachRow(ctx, q, g.to.NewKeys(rows), func(found *sql.Rows) error {
			var position int
			var newKey string
			err := found.Scan(&position, &newKey)
			newKeys[keys[position]] = newKey
			return err
		})
		if err != nil {
			return nil, err
		} else if len(newKeys) == known {
			rank++
		}
	}
}

// avoidCollisions renames each hold that would collide with a hold that its client has made since the migration. No
// call can name the renamed hold, so it is left to expire.
func (g *groupMove) avoidCollisions(ctx context.Context, tx *sql.Tx, holds []*movingHold, ofNames string) error {
	others, err := g.read(ctx, tx, narrow(ofNames, "target = "+g.dialect.TextLiteral(g.to.Target)))
	if err != nil {
		return err
	}
	taken := map[movingHold]bool{}
	for _, other := range others {
		taken[movingHold{holdID: other.holdID, key: other.key}] = true
	}
	for _, h := range holds {
		if place := (movingHold{holdID: h.holdID, key: h.newKey}); !taken[place] {
			taken[place] = true
			continue
		}
		name := "superseded/" + rand.Text()
		if err := g.update(ctx, tx, "name = "+g.dialect.TextLiteral(name), movingPrefix, h); err != nil {
			return err
		}
		h.name = name
	}
	return nil
}

// update applies assignments to holds whose stored kinds begin with prefix. It returns errRowsSkipped if one of the
// holds has been moved, used or returned since it was read.
func (g *groupMove) update(ctx context.Context, tx *sql.Tx, assignments, prefix string, holds ...*movingHold) error {
	rows := &dueRows{target: g.from.Target, recipe: g.from.Recipe}
	for _, h := range holds {
		rows.add(h.key, holdID{h.name, prefix + h.kind})
	}
	update := "UPDATE " + holdsByIndex(g.dialect, "PRIMARY") + " SET " + assignments + rows.where(g.dialect, "used_by IS NULL")
	return execExpecting(ctx, tx, update, int64(len(holds)))
}
