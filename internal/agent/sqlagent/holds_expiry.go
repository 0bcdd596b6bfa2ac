package sqlagent

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

const (
	expiryInterval = 500 * time.Millisecond
	// maxExpiryBackoff is the longest pause after a failure, in intervals.
	maxExpiryBackoff = 8
	// dormantInterval is how often an agent without holds looks for holds that an instance with another file has made.
	dormantInterval = time.Minute
	// The pause after a count of the holds lasts at least countEvery intervals, and countPause times as long as the count.
	countEvery = 4
	countPause = 50
	// overdueAfter is how long after its expiry a hold is reported as overdue, even if no attempt to return it has failed.
	overdueAfter     = time.Minute
	maxListedTargets = 100
	expiryTimeout    = 10 * time.Second // of one step
	// tableWait bounds how long a periodic check waits for a table that a migration has locked.
	tableWait = time.Second
)

// Expiry returns the expired holds of a service, and counts the others. It needs neither the coordinator nor the
// operations file, and any number of instances may run it. holds_pass.go has its steps, and holds_return.go their SQL.
type Expiry struct {
	dialect      change.Dialect
	table        HoldTable
	readTable    SchemaFunc
	catalog      *Catalog   // may be nil
	mover        *holdMover // likewise
	sdk          agentlink.SDK[participant.Call, participant.Vote]
	service      string
	ofService    string // the condition that selects the service's holds
	maxHolds     int
	interval     time.Duration
	log          *slog.Logger
	requestSweep func(context.Context)

	held, overdue prometheus.Gauge
	expired       prometheus.Counter
	listed        atomic.Pointer[holdProblems]

	// Only run uses the following fields.
	count     int
	nextCount time.Time
	nextCheck time.Time                   // when to compare counters with their holds again
	unchecked string                      // SQL condition for the rows that are yet to be checked; empty for all
	warnedAt  time.Time                   // when a failed check was last logged
	waits     int                         // how often a pass has waited for a single row
	returners map[string]*change.Returner // by recipe; cleared at each count, so that migrations take effect

	stop    context.CancelFunc
	running sync.WaitGroup
}

// holdProblems describes, by column, the holds that an agent reports.
// Expired holds whose rows are missing do not count as overdue.
type holdProblems struct{ overdue, rowless map[string]string }

// StartExpiry starts an Expiry, which runs until it is closed. link.SDK must be set. StartExpiry returns nil for an
// agent that only ends branches.
func (s *Sessions) StartExpiry(
	env *agent.Environment, dialect Dialect, link *Link, catalog *Catalog, table HoldTable, readTable SchemaFunc,
) (*Expiry, error) {
	if env.FinishOnly {
		return nil, nil //nolint:nilnil // a nil Expiry is valid
	}
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	e := &Expiry{
		dialect: dialect.ofChanges(), table: table, readTable: readTable, catalog: catalog, sdk: link.SDK, maxHolds: s.MaxHolds,
		service:   env.Service,
		ofService: "service = " + dialect.ofChanges().TextLiteral(env.Service), interval: cmp.Or(s.ExpiryInterval, expiryInterval),
		log: env.Logger.With("service", env.Service), requestSweep: env.RequestSweep, returners: map[string]*change.Returner{},
		held:    gauge("assent_agent_holds", "Holds of the service. Each of its instances reports all of them."),
		overdue: gauge("assent_agent_holds_overdue", "Holds that could not be returned, or are more than a minute past their time."),
		expired: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "assent_agent_holds_expired_total", Help: "Holds that this instance has returned after their time.",
		}),
	}
	if catalog != nil {
		e.mover = catalog.mover
	}
	for _, c := range []prometheus.Collector{e.held, e.overdue, e.expired} {
		if err := env.Registerer.Register(c); err != nil {
			return nil, err
		}
	}
	var ctx context.Context
	ctx, e.stop = context.WithCancel(context.Background())
	e.running.Go(func() { e.run(ctx, dialect) })
	return e, nil
}

// Close waits for the Expiry to stop.
func (e *Expiry) Close() {
	if e != nil {
		e.stop()
		e.running.Wait()
	}
}

func (e *Expiry) problems() holdProblems {
	if e == nil || e.listed.Load() == nil {
		return holdProblems{}
	}
	return *e.listed.Load()
}

func (e *Expiry) run(ctx context.Context, dialect Dialect) {
	var nextLook time.Time
	var seen *versions
	var fileHolds, failing bool
	for pause := e.interval; ; {
		if e.catalog != nil && e.catalog.versions.Load() != seen {
			seen = e.catalog.versions.Load()
			fileHolds = seen.current.mayHold(dialect)
		}
		var err error
		if !fileHolds && e.count == 0 && time.Now().After(nextLook) {
			if err = e.look(ctx); err == nil {
				nextLook = time.Now().Add(dormantInterval)
			}
		}
		if fileHolds || e.count > 0 {
			err = e.returnDue(ctx)
		}
		if err != nil && !failing && ctx.Err() == nil {
			e.log.Warn("cannot check for expired holds; will retry", "error", err)
		}
		if failing = err != nil; failing {
			pause = min(2*pause, maxExpiryBackoff*e.interval)
		} else {
			pause = e.interval
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// look counts the holds that an earlier file or another instance has left, if their table exists.
func (e *Expiry) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	if state, err := e.table.State(ctx, false); state != TableUsable {
		return err
	}
	return e.countHolds(ctx)
}

// countIfDue calls countHolds, but seldom enough to keep the cost of counting low.
func (e *Expiry) countIfDue(ctx context.Context) error {
	began := time.Now()
	if began.Before(e.nextCount) {
		return nil
	}
	clear(e.returners)
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	err := e.countHolds(ctx)
	e.nextCount = afterPause(countEvery*e.interval, time.Since(began))
	return err
}

// afterPause returns when to repeat periodic work. The pause grows with took, the duration of the last run.
func afterPause(least, took time.Duration) time.Time {
	return time.Now().Add(max(least, min(countPause*took, dormantInterval)))
}

// countHolds sets the gauges, and has the coordinator read the overdue holds if they have changed.
func (e *Expiry) countHolds(ctx context.Context) error {
	from := " FROM " + e.dialect.HoldTable() + " WHERE " + e.ofService
	if err := e.table.DB.QueryRowContext(ctx, "SELECT count(due_at)"+from).Scan(&e.count); err != nil {
		return err
	}
	e.held.Set(float64(e.count))
	if full := e.maxHolds > 0 && e.count >= e.maxHolds; e.catalog != nil && e.catalog.holdsFull.Swap(full) != full {
		e.requestSweep(ctx)
	}
	listed, total, err := e.readOverdue(ctx)
	if err != nil {
		return err
	}
	for _, s := range e.mover.stranded() { // report stranded holds even before they expire
		listed[s.Target] = s.String()
	}
	rowless, err := e.readRowless(ctx)
	if err != nil {
		return err
	}
	if known := e.problems(); !maps.Equal(listed, known.overdue) || !maps.Equal(rowless, known.rowless) {
		e.listed.Store(&holdProblems{listed, rowless})
		e.requestSweep(ctx)
	}
	e.overdue.Set(float64(total))
	return nil
}

// readOverdue describes the overdue holds of each column. It includes the holds that another service has left behind,
// because that service may have been renamed.
func (e *Expiry) readOverdue(ctx context.Context) (listed map[string]string, total int, err error) {
	late := e.dialect.HoldTime(-overdueAfter)
	query := fmt.Sprintf(`SELECT target, count(*), max(failure), max(used_by), max(CASE WHEN NOT (%[2]s) THEN service END) FROM %[1]s
		WHERE due_at < %[3]s OR %[2]s AND (failure <> %[5]s OR failure IS NULL AND expires_at < %[3]s)
		GROUP BY target ORDER BY target LIMIT %[4]d`,
		e.dialect.HoldTable(), e.ofService, late, maxListedTargets, e.dialect.TextLiteral(missingRow))
	listed = map[string]string{}
	err = eachRow(ctx, e.table.DB, query, func(rows *sql.Rows) error {
		var target string
		var count int
		var failure, usedBy, otherService sql.NullString
		err := rows.Scan(&target, &count, &failure, &usedBy, &otherService)
		cause := "their rows are locked, or the agent is behind"
		switch transaction, _, _ := strings.Cut(usedBy.String, " "); {
		case otherService.Valid:
			cause = "the service " + otherService.String + " has made one, and no agent of that name returns it"
		case failure.Valid:
			cause = failure.String
		case usedBy.Valid:
			cause = "transaction " + transaction + " is using one"
		}
		listed[target], total = fmt.Sprintf("%s has %d overdue: %s", target, count, cause), total+count
		return err
	})
	return listed, total, err
}

func (e *Expiry) readRowless(ctx context.Context) (map[string]string, error) {
	query := fmt.Sprintf("SELECT target, count(*) FROM %s WHERE %s AND failure = %s GROUP BY target ORDER BY target LIMIT %d",
		e.dialect.HoldTable(), e.ofService, e.dialect.TextLiteral(missingRow), maxListedTargets)
	listed := map[string]string{}
	return listed, eachRow(ctx, e.table.DB, query, func(rows *sql.Rows) error {
		var target string
		var count int
		err := rows.Scan(&target, &count)
		listed[target] = fmt.Sprintf("%s has %d expired: %s", target, count, missingRow)
		return err
	})
}

type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

func eachRow(ctx context.Context, q querier, query string, scan func(*sql.Rows) error) error {
	rows, err := q.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}
