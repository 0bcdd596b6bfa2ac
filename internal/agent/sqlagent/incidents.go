package sqlagent

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/text/logging"
)

// A confirm or cancel that finds its row in an unexpected state records an incident, and succeeds; see
// change/incidents.go. The agent lists the incidents of its service until an operator deletes them.

const (
	maxListedIncidents = 100
	// incidentPatience bounds how long the response to a decision waits for its incident to be reported.
	incidentPatience = time.Second
)

// FactTables gives access to the tables of facts and incidents.
type FactTables struct {
	DB *sql.DB
	// Usable reports whether both tables exist, and the agent's role may use them. If create is set, Usable first tries
	// to create the tables. An error means that Usable could not find out.
	Usable func(ctx context.Context, create bool) (bool, error)
	Holds  HoldTable
}

// incidents is an in-memory copy of the service's first rows in the table of incidents.
type incidents struct {
	reading  *semaphore.Weighted // so that an older result cannot replace a newer one
	listed   atomic.Pointer[map[string]string]
	failures logging.Streak
}

var incidentTexts = map[string]string{
	change.ClaimLost: "it committed, but another writer had freed its claim on %s",
	change.FreeShort: "it committed, but freed less than its amount, because %s had too little apart from its holds",
	change.HoldShort: "%s, so another writer or a migration has lowered the counter, and the row may be oversold",
	change.RowKept:   "it aborted, but its row of %s was kept, because another writer had changed a number in it",
}

// listedIncidents returns the first incident of each transaction that has one, by the transaction's id.
func (c *Catalog) listedIncidents() map[string]string {
	if c == nil || c.incidents.listed.Load() == nil {
		return nil
	}
	return *c.incidents.listed.Load()
}

// followIncidents reads the incidents from the database. If they have changed, it requests a sweep, in which the
// coordinator reads them from the agent. After an error, the previous incidents stay listed.
func (c *Catalog) followIncidents(ctx context.Context) {
	if c.facts.Usable == nil || c.incidents.reading.Acquire(ctx, 1) != nil {
		return
	}
	listed, err := c.readIncidents(ctx)
	changed := err == nil && !maps.Equal(listed, c.listedIncidents())
	if changed {
		c.incidents.listed.Store(&listed)
	}
	c.incidents.reading.Release(1)
	c.incidents.failures.Report(c.log, err, "cannot read the incidents; will retry")
	if changed {
		c.requestSweep(ctx)
	}
}

func (c *Catalog) readIncidents(ctx context.Context) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if usable, err := c.facts.Usable(ctx, false); !usable {
		return nil, err
	}
	dialect := c.dialect.ofChanges()
	rows, err := c.facts.DB.QueryContext(ctx, fmt.Sprintf(
		"SELECT txn, kind, subject FROM %s WHERE service = %s ORDER BY txn, operation, part LIMIT %d",
		dialect.IncidentTable(), dialect.Placeholder(1), maxListedIncidents), c.service)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	listed := map[string]string{}
	for rows.Next() {
		var transaction, kind, subject string
		if err := rows.Scan(&transaction, &kind, &subject); err != nil {
			return nil, err
		}
		if transaction == change.HoldsTransaction {
			transaction = "holds"
		}
		if text, known := incidentTexts[kind]; listed[transaction] != "" {
			continue
		} else if known {
			listed[transaction] = fmt.Sprintf(text, subject)
		} else { // from a later version
			listed[transaction] = kind + ": " + subject
		}
	}
	return listed, rows.Err()
}

// mayHaveIncidents reports whether an operation of the file may record incidents. Declared changes may, and so may
// written statements that name the table of incidents, as when a user has pasted derived SQL into the file.
func (f operationsFile) mayHaveIncidents(dialect Dialect) bool {
	reports := func(s templateStatement) bool { return strings.Contains(s.SQL, dialect.ofChanges().IncidentTable()) }
	for _, t := range f {
		if t.isDerived() || slices.ContainsFunc(t.allStatements, reports) {
			return true
		}
	}
	return false
}

// expectUsual makes steps fail unless their statements change the usual numbers of rows. The server can then check the
// row counts. A commit or rollback that finds something unusual fails, and leaves its group. The call then runs alone
// with the stored statements, which tolerate unusual row counts.
func expectUsual(steps []Step) []Step {
	for _, step := range steps {
		for i := range step.Statements {
			if s := &step.Statements[i]; s.usualRows != nil {
				s.Expect = &Expectation{Rows: s.usualRows}
			}
		}
	}
	return steps
}

// withoutReports removes the statements that usually change no row, which exist to record incidents. A one-phase commit
// does not need those statements, because no other writer can interfere with it.
func withoutReports(statements []templateStatement) []templateStatement {
	reports := func(s templateStatement) bool { return s.UsualRows != nil && *s.UsualRows == 0 }
	if !slices.ContainsFunc(statements, reports) {
		return statements
	}
	return slices.DeleteFunc(slices.Clone(statements), reports)
}

type unusualKey struct{}

// reportingIncidents calls end, which ends a reservation outside a group. If end may have recorded an incident,
// reportingIncidents reads the incidents and requests a sweep at once. It does not wait for the sweep, because the
// transaction would keep its keys locked during the wait.
func (c *Catalog) reportingIncidents(ctx context.Context, end func(context.Context) error) error {
	var unusual atomic.Bool
	err := end(context.WithValue(ctx, unusualKey{}, &unusual))
	if err == nil && c != nil && unusual.Load() {
		ctx, cancel := context.WithTimeout(ctx, incidentPatience)
		defer cancel()
		c.followIncidents(ctx)
	}
	return err
}

// noteUnusual passes the results of a decision to reportingIncidents.
func noteUnusual(ctx context.Context, results []Result) {
	if unusual, ok := ctx.Value(unusualKey{}).(*atomic.Bool); ok && slices.ContainsFunc(results, func(r Result) bool { return r.unusual }) {
		unusual.Store(true)
	}
}

// exposedOperations returns the first warning about what the database can do to each declared change.
func (c *Catalog) exposedOperations() map[string]string {
	if c == nil {
		return nil
	}
	return c.versions.Load().current.notices(c.dialect)
}

func (f operationsFile) notices(dialect Dialect) map[string]string {
	notices := map[string]string{}
	for name, t := range f {
		switch {
		case !t.isDerived():
		case len(t.derived.Warnings) > 0:
			notices[name] = t.derived.Warnings[0]
		case t.derived.Notice != "":
			notices[name] = t.derived.Notice
		case t.derived.lacksFacts:
			notices[name] = fmt.Sprintf("line %d: operation %s: it cannot notice that another writer has changed its row: %s",
				t.derived.source.Line, name, factsAdvice[dialect])
		}
	}
	return notices
}

var factsAdvice = map[Dialect]string{
	PostgreSQL: "have an administrator run the output of `assent schema postgres --role ROLE` in this database, " +
		"and copy the schema assent_change to any logical replicas",
	MySQL: "grant the agent CREATE, SELECT, INSERT and DELETE on assent_v1_fact and assent_v1_incident",
}
