package sqlagent

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// Expired holds are returned in pages. One local transaction locks the held rows, then locks the holds that are still due,
// gives those holds back and deletes them. So each hold is returned once, whichever instance or phase races with it.
//
// A page skips whatever is locked, so it is never part of a deadlock. A row that is always busy would starve that way.
// Such a row therefore gets a transaction of its own, which waits for that row while it has no other lock.

const (
	// pageHolds is the number of holds in a page. It is small enough that a page releases its locks before a group
	// gives up waiting for them.
	pageHolds = 100

	skipLocked = " SKIP LOCKED"
)

// dueRow is a row of the application's table, with the holds of a page that are on it.
type dueRow struct {
	key   string
	holds []holdID
}

type holdID struct{ name, kind string }

// dueRows is the part of a page that has one recipe.
type dueRows struct {
	target, recipe string
	rows           []*dueRow
}

// pass is the state of one call of returnDue.
type pass struct {
	*Expiry
	skipped []string // the literals of the targets whose table has failed
	// waitFailed means that a row has stayed locked. The pass then waits for no other row, so that few holds are delayed.
	waitFailed bool
	progressed bool // the pass has returned or postponed a hold of the current page
	// recordsIncidents is nil until a row is short; see holds_short.go.
	recordsIncidents *bool
}

// returnDue returns pages until no hold is due.
func (e *Expiry) returnDue(ctx context.Context) error {
	for p := (pass{Expiry: e}); ; {
		full, err := p.returnPage(ctx)
		if err = errors.Join(err, e.countIfDue(ctx)); err != nil {
			return err
		}
		e.checkCountersIfDue(ctx)
		if !full {
			return nil
		}
	}
}

// returnPage returns, postpones or skips each hold of a page. It reports whether more may be due.
func (p *pass) returnPage(ctx context.Context) (full bool, err error) {
	page, count, err := p.readPage(ctx)
	if err != nil {
		return false, err
	}
	p.progressed = false
	for _, due := range page {
		if err := p.returnRows(ctx, due); err != nil {
			return false, err
		}
	}
	return count == pageHolds && p.progressed, nil // without progress, another instance is returning the holds
}

func (p *pass) readPage(ctx context.Context) (page []*dueRows, count int, err error) {
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	condition := p.ofService + " AND " + p.isDue()
	if len(p.skipped) > 0 {
		condition += " AND target NOT IN (" + strings.Join(p.skipped, ", ") + ")"
	}
	var q querier = p.table.DB
	if p.progressed {
		// Many holds are due, so the query plan matters. Only the settings of Begin keep the server from
		// sorting all of them.
		tx, err := p.table.Begin(ctx)
		if err != nil {
			return nil, 0, err
		}
		defer tx.Rollback() //nolint:errcheck // it only reads
		q = tx
	}
	query := fmt.Sprintf("SELECT target, COALESCE(recipe, ''), row_key, name, kind FROM %s WHERE %s ORDER BY due_at LIMIT %d",
		p.dialect.HoldTable(), condition, pageHolds)
	err = eachRow(ctx, q, query, func(rows *sql.Rows) error {
		var target, recipe, key string
		var id holdID
		err := rows.Scan(&target, &recipe, &key, &id.name, &id.kind)
		page, count = addHold(page, target, recipe, key, id), count+1
		return err
	})
	return page, count, err
}

func addHold(page []*dueRows, target, recipe, key string, id holdID) []*dueRows {
	at := slices.IndexFunc(page, func(d *dueRows) bool { return d.target == target && d.recipe == recipe })
	if at < 0 {
		at, page = len(page), append(page, &dueRows{target: target, recipe: recipe})
	}
	page[at].add(key, id)
	return page
}

func (d *dueRows) add(key string, id holdID) {
	if at := slices.IndexFunc(d.rows, func(row *dueRow) bool { return row.key == key }); at >= 0 {
		d.rows[at].holds = append(d.rows[at].holds, id)
	} else {
		d.rows = append(d.rows, &dueRow{key, []holdID{id}})
	}
}

func (d *dueRows) with(rows ...*dueRow) *dueRows { return &dueRows{d.target, d.recipe, rows} }

// returnRows gives the holds back in one transaction, and then retries each remaining row by itself. It fails only if
// it cannot update the table of holds.
func (p *pass) returnRows(ctx context.Context, due *dueRows) error {
	r, err := p.returner(ctx, due.recipe)
	if err != nil {
		return p.skipTable(ctx, due, err)
	}
	left, err := p.attempt(ctx, r, due, skipLocked)
	switch {
	case errors.Is(err, errInterrupted):
		return p.skipTable(ctx, due, err)
	case err != nil:
		return p.findFailures(ctx, r, due)
	case len(left) == 0:
		return nil
	case len(left) == 1: // usually a busy row
		_, err = p.returnAlone(ctx, r, due.with(left...))
		return err
	}
	if left, err = p.withoutMissing(ctx, r, due.with(left...)); err != nil {
		return p.skipTable(ctx, due, err)
	}
	for len(left) > 0 && !p.waitFailed {
		p.waits++
		i := p.waits % len(left) // so that a row which stays locked is not always the first
		if _, err := p.returnAlone(ctx, r, due.with(left[i])); err != nil {
			return err
		}
		// The error can be ignored here, because it recurs when its row is tried alone.
		left, _ = p.attempt(ctx, r, due.with(slices.Delete(left, i, i+1)...), skipLocked)
	}
	return p.postpone(ctx, due.with(left...), "")
}

// findFailures tries each row of a page that has failed.
func (p *pass) findFailures(ctx context.Context, r *change.Returner, due *dueRows) error {
	failures := 0
	for _, row := range due.rows {
		failed, err := p.returnAlone(ctx, r, due.with(row))
		if err != nil {
			return err
		} else if failed {
			failures++
		}
	}
	if failures == pageHolds { // the cause probably affects the whole table, as a missing privilege does
		p.skipped = append(p.skipped, p.dialect.TextLiteral(due.target))
	}
	return nil
}

// returnAlone returns or postpones the holds of one row.
func (p *pass) returnAlone(ctx context.Context, r *change.Returner, due *dueRows) (failed bool, err error) {
	lockOption := ""
	if p.waitFailed {
		lockOption = skipLocked
	}
	switch left, err := p.attempt(ctx, r, due, lockOption); {
	case errors.Is(err, errInterrupted):
		p.waitFailed = true
	case err != nil:
		return true, p.postpone(ctx, due, err.Error())
	case len(left) == 0:
		return false, nil
	case !p.waitFailed:
		return false, p.postpone(ctx, due, missingRow)
	}
	return false, p.postpone(ctx, due, "")
}

func (e *Expiry) returner(ctx context.Context, recipe string) (r *change.Returner, err error) {
	if err := e.mover.checkReturn(recipe); err != nil {
		return nil, err
	}
	if r = e.returners[recipe]; r != nil {
		return r, nil
	}
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	r, err = e.dialect.NewReturner(recipe, func(name change.TableName) (*change.Table, error) { return e.readTable(ctx, name) })
	e.returners[recipe] = r
	return r, err
}

// skipTable postpones holds whose table has failed, and leaves that table's other holds to the next pass.
func (p *pass) skipTable(ctx context.Context, due *dueRows, cause error) error {
	p.skipped = append(p.skipped, p.dialect.TextLiteral(due.target))
	if errors.Is(cause, ErrUnchecked) || errors.Is(cause, errInterrupted) {
		return p.postpone(ctx, due, "")
	}
	return p.postpone(ctx, due, cause.Error())
}
