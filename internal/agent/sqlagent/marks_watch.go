package sqlagent

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

const (
	// marksInterval is shorter than the interval of the coordinator's probes, which trigger the queries.
	marksInterval = 3 * time.Second
	// marksTimeout keeps a busy pool or a locked table from delaying a probe for long.
	marksTimeout      = 500 * time.Millisecond
	firstMarksTimeout = 10 * time.Second
)

// MarksWatch notices that an agent cannot check local commits, although its database has had marks. The zero value
// reports nothing. An SQL backend embeds it.
type MarksWatch struct {
	db      *sql.DB
	inspect InspectMarks

	mu      sync.Mutex // held during the queries
	queried time.Time
	problem atomic.Pointer[error]
}

// InspectMarks returns why the agent cannot use the marks, with advice, or nil if it can. err means that this is unknown.
type InspectMarks func(ctx context.Context) (problem, err error)

// WatchMarks is for an agent that has started with local commits. It must be called before anything is served.
func (w *MarksWatch) WatchMarks(db *sql.DB, inspect InspectMarks) { w.db, w.inspect = db, inspect }

// WatchUnusableMarks is WatchMarks for an agent that has started without them. The problem is reported until the database
// says that it has had no marks.
func (w *MarksWatch) WatchUnusableMarks(ctx context.Context, db *sql.DB, problem error) {
	w.WatchMarks(db, func(context.Context) (_, _ error) { return problem, nil })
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

// ReportingMarks returns a Source that adds the problem to the responses of source to the coordinator's probes.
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

// refresh keeps the previous state if a query fails, because an outage has its own finding.
func (w *MarksWatch) refresh(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	problem, err := w.inspect(ctx)
	hadMarks := false
	if err == nil && problem != nil {
		err = w.db.QueryRowContext(ctx, localcommit.HadMarks).Scan(&hadMarks)
	}
	switch {
	case err != nil:
	case hadMarks:
		w.problem.Store(&problem)
	default:
		w.problem.Store(nil)
	}
}
