package sqlagent

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// The counter of a use includes its holds. If it has less than they do, a stale save or a migration has erased some, and their expiry
// could free what has been sold since. The next sales hide that shortfall. So the agent looks for one every few seconds,
// as well as at each expiry, and records an incident. Most files with holds never need the table of incidents, so the first shortfall
// creates it.
//
// The agent corrects nothing, because it cannot tell which part of the counter is sold.

// errNeedsIncidents ends an attempt, so that no row stays locked while the table of incidents is created.
var errNeedsIncidents = errors.New("the table of incidents has not been looked up")

// findShort runs a result of FindShort or FindShortOfAll.
func findShort(ctx context.Context, q querier, query string) (short []change.Shortfall, err error) {
	if query == "" {
		return nil, nil
	}
	err = eachRow(ctx, q, query, func(found *sql.Rows) error {
		var s change.Shortfall
		err := found.Scan(&s.Row, &s.Found, &s.Held)
		short = append(short, s)
		return err
	})
	return short, err
}

// recordShortfalls is findShort, but also records an incident for each row.
func (p *pass) recordShortfalls(ctx context.Context, tx *sql.Tx, query string) (short []change.Shortfall, err error) {
	switch short, err = findShort(ctx, tx, query); {
	case err != nil || len(short) == 0:
		return nil, err
	case p.recordsIncidents == nil:
		return nil, errNeedsIncidents
	case !*p.recordsIncidents:
		return short, nil
	}
	for _, s := range short {
		if _, err := tx.ExecContext(ctx, p.dialect.RecordShortfall(p.service, s)); err != nil {
			return nil, err
		}
	}
	return short, nil
}

// findIncidentTable sets recordsIncidents.
func (p *pass) findIncidentTable(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	usable := false
	if p.catalog != nil { // only a catalog lists incidents
		if usable, err = p.catalog.facts.Usable(ctx, true); err != nil {
			return fmt.Errorf("%w: %w", errInterrupted, err)
		}
	}
	p.recordsIncidents = &usable
	return nil
}

// reportShortfalls follows the commit of an expiry. The log is the only report if the agent's role cannot use the table of incidents.
func (p *pass) reportShortfalls(ctx context.Context, short []change.Shortfall) {
	for _, s := range short {
		p.log.Warn("an expiry has found less in a counter than its holds had", "shortfall", s.String())
	}
	if len(short) > 0 && *p.recordsIncidents {
		p.catalog.followIncidents(ctx)
	}
}

// checkCountersIfDue looks at the rows of the holds that expire next. Those holds are the oldest, so a migration concerns them first.
// It only logs its errors, because expiry reports a table that stays unusable.
func (e *Expiry) checkCountersIfDue(ctx context.Context) {
	began := time.Now()
	if e.count == 0 || began.Before(e.nextCheck) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	page, _, err := readNextDue(ctx, e.table.DB, e.dialect, e.ofService+" AND due_at IS NOT NULL AND "+e.dialect.MayBeShort())
	p := pass{Expiry: e}
	for _, due := range page {
		err = errors.Join(err, p.checkRows(ctx, due))
	}
	e.nextCheck = e.afterPause(time.Since(began))
	if err != nil {
		e.log.Debug("cannot compare the counters with their holds; will retry", "error", err)
	}
	if errors.Is(err, ErrUnchecked) { // it may have waited for a migration, whose result is about to matter
		e.nextCheck = e.afterPause(0)
	}
}

func (p *pass) checkRows(ctx context.Context, due *dueRows) error {
	r, err := p.returner(ctx, due.recipe)
	if err != nil {
		return err
	}
	reading, cancel := context.WithTimeout(ctx, tableWait)
	defer cancel()
	query := r.FindShortOfAll(fittingRows(r, due))
	short, err := findShort(reading, p.table.DB, query) // usually none, which needs no transaction
	if err != nil || len(short) == 0 {
		return err
	}
	record := func(ctx context.Context, tx *sql.Tx) (err error) {
		short, err = p.recordShortfalls(ctx, tx, query)
		return err
	}
	if err = p.transact(ctx, record); errors.Is(err, errNeedsIncidents) {
		if err = p.findIncidentTable(ctx); err == nil {
			err = p.transact(ctx, record)
		}
	}
	if err == nil && len(short) > 0 && *p.recordsIncidents {
		p.catalog.followIncidents(ctx)
	}
	return err
}

// reportShortCounters is checkCountersIfDue for --check. It warns once about each column that the file holds.
func (d deriver) reportShortCounters(ctx context.Context, file operationsFile, report *agent.OperationsReport) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	in := change.File{Dialect: d.dialect.ofChanges(), Operations: file.sources(), Tables: d.mover.input.tables}
	if !hasVariants(in.Operations) || in.Tables == nil { // there is no table of holds yet
		return
	}
	page, _, err := readNextDue(ctx, d.facts.Holds.DB, in.Dialect, in.Dialect.MayBeShort())
	if err != nil {
		report.Notes = append(report.Notes, "the counters were not compared with their holds: "+err.Error())
	}
	for _, due := range page {
		if !in.MakesHoldsOn(due.target) || d.mover.ambiguity(due.recipe) != nil {
			continue
		}
		if short, err := d.findShortRows(ctx, due); err != nil {
			report.Notes = append(report.Notes, fmt.Sprintf("%s was not compared with its holds: %v", due.target, err))
		} else if len(short) > 0 {
			report.Warnings = append(report.Warnings,
				fmt.Sprintf("%s: set the column to the sum of each row's open orders and holds, or their expiry can free what is sold", short[0]))
		}
	}
}

func (d deriver) findShortRows(ctx context.Context, due *dueRows) ([]change.Shortfall, error) {
	r, err := d.dialect.ofChanges().NewReturner(due.recipe, func(name change.TableName) (*change.Table, error) {
		return d.readTable(ctx, name)
	})
	if err != nil {
		return nil, err
	}
	return findShort(ctx, d.facts.Holds.DB, r.FindShortOfAll(fittingRows(r, due)))
}

// fittingRows is heldRows without the keys that no longer fit the table. Expiry reports those keys.
func fittingRows(r *change.Returner, due *dueRows) (rows []*change.HeldRow) {
	for _, held := range due.rows {
		if row, err := r.Row(held.key); err == nil {
			rows = append(rows, row)
		}
	}
	return rows
}
