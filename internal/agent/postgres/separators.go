package postgres

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// The statements here isolate the calls that share a session, as if each call had its own session. Some statements are
// left out in a database whose schema cannot need them. The settings are reset after all hand-written SQL, because any
// function or trigger can change them.

// forgetKeys makes currval and lastval fail instead of returning a key that earlier work has generated in the session.
// It also discards the sequence values that the session has cached. So if schemaFacts.keepsKeys is set, forgetKeys
// precedes only work whose text calls currval or lastval.
const forgetKeys = `DISCARD SEQUENCES`

var (
	checkDeferred = []string{checkConstraints, deferConstraints}
	directReset   = []string{resetSettings, groupSettings}
)

// schemaFacts is what is known of a database's schema. The zero value is always safe.
type schemaFacts struct {
	// noDeferrable is true if the database has no deferrable constraint. If such a constraint has been added since, the
	// group's commit still checks it. If the commit fails, the calls run alone.
	noDeferrable bool
	keepsKeys    bool // a sequence caches values, and no function, column default or view calls currval or lastval
	runsBlocks   bool // the role may run DO
	readAt       time.Time
}

// forgetsKeysAt reports whether forgetKeys must precede steps[i]. Only the first step of a phase or of a
// rehearsal can need it.
func (f schemaFacts) forgetsKeysAt(steps []sqlagent.Step, i int) bool {
	beginsPhase := !steps[i].Control && (i == 0 || steps[i-1].Control)
	return beginsPhase && slices.ContainsFunc(steps, mayReadKeys) &&
		(!f.keepsKeys || slices.ContainsFunc(steps, sqlagent.Step.ReadsGeneratedKey))
}

// mayReadKeys reports whether a step may call currval or lastval. It is false for declared changes that run neither a
// trigger nor a column's default.
func mayReadKeys(step sqlagent.Step) bool {
	inserts := func(s sqlagent.Statement) bool { return strings.HasPrefix(s.SQL, "INSERT") }
	return !step.Control && (!step.Contained || slices.ContainsFunc(step.Statements, inserts))
}

// afterStep returns the statements that follow a step in a group.
func (tx *groupTx) afterStep(step sqlagent.Step) []string {
	if step.ResetsSettings {
		return tx.reset
	}
	return nil
}

// after returns the statements that end a call's work in a group as a commit would.
func (tx *groupTx) after(w *sqlagent.Work) []string {
	check := !tx.facts.noDeferrable && slices.ContainsFunc(w.Steps, func(step sqlagent.Step) bool { return len(step.Statements) > 0 })
	switch reset := slices.ContainsFunc(w.Steps, sqlagent.Step.NeedsReset); {
	case check && reset:
		return slices.Concat(checkDeferred, tx.reset)
	case check:
		return checkDeferred
	case reset:
		return tx.reset
	}
	return nil
}

const (
	// The OIDs of users' objects begin at 16384.
	readSchemaFacts = `SELECT NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgdeferrable),
		EXISTS (SELECT FROM pg_catalog.pg_sequence WHERE seqcache > 1) AND NOT EXISTS (
		SELECT FROM pg_catalog.pg_proc WHERE oid >= 16384 AND prosrc ~* 'currval|lastval'
		UNION ALL SELECT FROM pg_catalog.pg_proc p WHERE oid >= 16384 AND prosrc = '' AND p::text ~ ` + callsKeyReader + `
		UNION ALL SELECT FROM pg_catalog.pg_attrdef WHERE adbin::text ~ ` + callsKeyReader + `
		UNION ALL SELECT FROM pg_catalog.pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ ` + callsKeyReader + `),
		EXISTS (SELECT FROM pg_catalog.pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE'))`
	// callsKeyReader is a pattern for a stored expression that calls currval or lastval. Matching the stored form
	// avoids pg_get_expr, which can wait for a table's lock.
	callsKeyReader = `(SELECT format(':funcid (%s|%s) ', 'pg_catalog.currval'::regproc::oid, 'pg_catalog.lastval'::regproc::oid))`

	schemaFactsLifetime = 10 * time.Second
)

// schemaCache has the latest schemaFacts.
type schemaCache struct{ latest atomic.Pointer[schemaFacts] }

// current returns the zero value unless the facts are recent.
func (c *schemaCache) current() schemaFacts {
	if f := c.latest.Load(); f != nil && time.Since(f.readAt) < schemaFactsLifetime {
		return *f
	}
	return schemaFacts{}
}

// refreshed returns recent facts. pg must not be in a transaction, because the query would abort that transaction if
// the role cannot read the catalog.
func (c *schemaCache) refreshed(ctx context.Context, pg *pgconn.PgConn) schemaFacts {
	if f := c.current(); !f.readAt.IsZero() {
		return f
	}
	f := schemaFacts{readAt: time.Now()}
	if result := pg.ExecParams(ctx, readSchemaFacts, nil, nil, nil, nil).Read(); result.Err == nil {
		f.noDeferrable = string(result.Rows[0][0]) == "t"
		f.keepsKeys = string(result.Rows[0][1]) == "t"
		f.runsBlocks = string(result.Rows[0][2]) == "t"
	}
	c.latest.Store(&f)
	return f
}
