package sqlagent

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// If the counter of a use has less than its expired holds, another writer has erased a hold. The expiry stops at 0, and records an
// incident in the same local transaction. Most files with holds never need the table of incidents, so the first shortfall creates it.

// errNeedsIncidents ends an attempt, so that no row stays locked while the table of incidents is created.
var errNeedsIncidents = errors.New("the table of incidents has not been looked up")

// recordShortfalls finds the rows that have less than is about to be returned. The transaction must have locked them.
func (p *pass) recordShortfalls(
	ctx context.Context, tx *sql.Tx, r *change.Returner, rows []*change.HeldRow,
) (short []change.Shortfall, err error) {
	query := r.FindShort(rows)
	if query == "" {
		return nil, nil
	}
	err = eachRow(ctx, tx, query, func(found *sql.Rows) error {
		var s change.Shortfall
		err := found.Scan(&s.Row, &s.Found, &s.Held)
		short = append(short, s)
		return err
	})
	switch {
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

// reportShortfalls follows the commit. The log is the only report if the agent's role cannot use the table of incidents.
func (p *pass) reportShortfalls(ctx context.Context, short []change.Shortfall) {
	for _, s := range short {
		p.log.Warn("an expiry has found less in a counter than its holds had", "row", s.Row, "found", s.Found, "held", s.Held)
	}
	if len(short) > 0 && *p.recordsIncidents {
		p.catalog.followIncidents(ctx)
	}
}
