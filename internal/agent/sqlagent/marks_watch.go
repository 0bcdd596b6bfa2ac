package sqlagent

import (
	"context"
	"database/sql"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/text/logging"
)

const (
	// marksInterval is shorter than the interval of the coordinator's probes, which trigger the queries.
	marksInterval = 3 * time.Second
	// marksTimeout keeps a busy pool or a locked table from delaying a probe for long.
	marksTimeout      = 500 * time.Millisecond
	firstMarksTimeout = 10 * time.Second
)

// MarksWatch notices that an agent cannot check local commits, although its service has had marks. The zero value
// reports nothing. An SQL backend embeds it.
type MarksWatch struct {
	db      *sql.DB
	service string
	inspect InspectMarks
	log     *slog.Logger

	mu       sync.Mutex // held during the queries
	queried  time.Time
	problem  atomic.Pointer[error]
	failures logging.Streak
}

// InspectMarks returns why the agent cannot use the marks, with advice, or nil if it can. err is set if the inspection
// itself has failed.
type InspectMarks func(ctx context.Context) (problem, err error)

// WatchMarks sets up the watch for an agent that has started with local commits. It must be called before
// anything is served.
func (w *MarksWatch) WatchMarks(db *sql.DB, service string, inspect InspectMarks, log *slog.Logger) {
	w.db, w.service, w.inspect, w.log = db, service, inspect, log
}

// WatchUnusableMarks is like WatchMarks, for an agent that has started without local commits because of problem. The
// problem is reported until a query shows that the service has had no marks.
func (w *MarksWatch) WatchUnusableMarks(ctx context.Context, db *sql.DB, service string, problem error, log *slog.Logger) {
	w.WatchMarks(db, service, func(context.Context) (_, _ error) { return problem, nil }, log)
	w.problem.Store(&problem)
	w.refresh(ctx, firstMarksTimeout)
}

// LocalCommitsOff returns the latest known problem, or nil. It does not block.
func (w *MarksWatch) LocalCommitsOff() error {
	if problem := w.problem.Load(); problem != nil {
		return *problem
	}
	return nil
}

// ReportingMarks wraps source, so that the responses to the coordinator's probes include the problem.
func (w *MarksWatch) ReportingMarks(source evidence.Source) evidence.Source {
	read := evidence.Of(source)
	return evidence.NewSource(func(ctx context.Context, identity string, r evidence.Request) (evidence.Report, error) {
		report, err := read(ctx, identity, r)
		if err == nil && len(r.Branches) == 0 {
			w.refreshIfDue(ctx)
		}
		if problem := w.LocalCommitsOff(); problem != nil {
			report.LocalCommitsOff = problem.Error()
		}
		return report, err
	})
}

func (w *MarksWatch) refreshIfDue(ctx context.Context) {
	if w.inspect == nil || !w.mu.TryLock() {
		return
	}
	defer w.mu.Unlock()
	if time.Since(w.queried) >= marksInterval {
		w.queried = time.Now()
		w.refresh(ctx, marksTimeout)
	}
}

// refresh inspects the marks, and updates the problem. It keeps the previous state if a query fails, because an outage
// has its own finding.
func (w *MarksWatch) refresh(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	problem, err := w.inspect(ctx)
	hadMarks := false
	if err == nil && problem != nil {
		hadMarks, err = w.hadMarks(ctx)
	}
	w.failures.Report(w.log, err, "cannot inspect the table of marks; will retry")
	switch {
	case err != nil:
	case hadMarks:
		w.problem.Store(&problem)
	default:
		w.problem.Store(nil)
	}
}

func (w *MarksWatch) hadMarks(ctx context.Context) (bool, error) {
	rows, err := w.db.QueryContext(ctx, localcommit.MarkOwners)
	if err != nil {
		return false, err
	}
	defer rows.Close()
	var users, owners []string
	for rows.Next() {
		var isOwner int
		var name string
		if err := rows.Scan(&isOwner, &name); err != nil {
			return false, err
		}
		if isOwner == 1 {
			owners = append(owners, name)
		} else {
			users = append(users, name)
		}
	}
	return ownsMarks(w.service, users, owners), rows.Err()
}

// ownsMarks reports whether the service has had marks. Marks without a service's name count only if no other service uses
// the database. A service that has never decided a transaction may have no access to the marks, and works without them.
func ownsMarks(service string, users, owners []string) bool {
	shared := slices.ContainsFunc(users, func(name string) bool { return name != service })
	return slices.Contains(owners, service) || !shared && slices.Contains(owners, "")
}
