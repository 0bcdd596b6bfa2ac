package pghandler

import (
	"context"
	"database/sql"
	"log/slog"
	"sync"
	"time"
)

// TimedOut is the server's message for a lock timeout. Callers report a Watcher's cancellation with the same words.
const TimedOut = "canceling statement due to lock timeout"

const (
	// checkTimeout bounds one check, including its wait for a connection.
	checkTimeout = 5 * time.Second
	warnEvery    = time.Minute
)

// Connector returns a connection, even if blocked work has filled the pool. The caller must close the connection and then
// call done.
type Connector func(ctx context.Context) (conn *sql.Conn, done func(), err error)

// Watcher cancels the statements that have waited too long for a lock. It is safe for concurrent use.
//
// A Watch becomes due once its work has taken as long as its timeout, so fast work causes no query. One check serves all
// watches that are due, and finds out when each will be due again.
//
// A cancellation must not arrive after its transaction has ended, because it would hit the session's next statement. So a
// Watcher cancels only its own transactions, and Watch.Stop waits for a check that is running.
type Watcher struct {
	connect Connector
	log     *slog.Logger
	running sync.WaitGroup

	mu        sync.Mutex
	slow      map[*Watch]struct{} // the watches that have been due, until they stop
	interrupt context.CancelFunc  // ends the goroutine that runs the checks; nil if there is none
	closed    bool
	warnedAt  time.Time
}

// Watch limits the lock waits of one transaction.
type Watch struct {
	watcher *Watcher
	key     Key
	timeout time.Duration

	// Watcher.mu guards these fields.
	timer                  *time.Timer
	due, stopped, canceled bool
	checked                chan struct{} // closed once the latest check has ended; nil before the first
}

// NewWatcher returns a Watcher, which the caller must close.
func NewWatcher(connect Connector, log *slog.Logger) *Watcher {
	return &Watcher{connect: connect, log: log, slow: map[*Watch]struct{}{}}
}

// Close ends all checks.
func (w *Watcher) Close() {
	w.mu.Lock()
	w.closed = true
	if w.interrupt != nil {
		w.interrupt()
	}
	w.mu.Unlock()
	w.running.Wait()
}

// Watch begins to limit the lock waits of the transaction that runs Key.Lift or Key.Unlimit.
func (w *Watcher) Watch(key Key, timeout time.Duration) *Watch {
	watch := &Watch{watcher: w, key: key, timeout: max(timeout, time.Millisecond)}
	w.mu.Lock()
	defer w.mu.Unlock()
	watch.timer = time.AfterFunc(watch.timeout, watch.becomeDue)
	return watch
}

// Stop ends the watch, and reports whether it has canceled a statement. Call it before the session can serve anything
// else. Stop may be called more than once, and on a nil Watch.
func (watch *Watch) Stop() (canceled bool) {
	if watch == nil {
		return false
	}
	w := watch.watcher
	w.mu.Lock()
	watch.stopped = true
	watch.timer.Stop()
	delete(w.slow, watch)
	w.mu.Unlock()
	return watch.hasCanceled()
}

// HasCanceled reports whether a watch of the key, which has not stopped yet, has canceled a statement.
func (w *Watcher) HasCanceled(key Key) bool {
	var found *Watch
	w.mu.Lock()
	for watch := range w.slow {
		if watch.key == key {
			found = watch
		}
	}
	w.mu.Unlock()
	return found != nil && found.hasCanceled()
}

// hasCanceled waits for a running check, because the work may get its error before the check gets its response.
func (watch *Watch) hasCanceled() bool {
	w := watch.watcher
	w.mu.Lock()
	checked := watch.checked
	w.mu.Unlock()
	if checked == nil {
		return false
	}
	<-checked
	w.mu.Lock()
	defer w.mu.Unlock()
	return watch.canceled
}

func (watch *Watch) becomeDue() {
	w := watch.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	if watch.stopped || w.closed {
		return
	}
	watch.due = true
	w.slow[watch] = struct{}{}
	if w.interrupt != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.interrupt = cancel
	w.running.Go(func() {
		defer cancel()
		for w.continues() {
			if err := w.check(ctx); err != nil && ctx.Err() == nil {
				w.warn(err)
			}
		}
	})
}

// continues reports whether another check is needed. If not, the next watch that becomes due starts a new goroutine.
func (w *Watcher) continues() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for watch := range w.slow {
		if watch.due && !w.closed {
			return true
		}
	}
	w.interrupt = nil
	return false
}

// check serves the watches that are due. It takes them only once it has a session, which behind a pooler requires a
// transaction. Otherwise Stop could wait for a check that is waiting for the connection of Stop's caller.
func (w *Watcher) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	tx, end, err := w.begin(ctx)
	watches, checked := w.takeDue()
	verdicts := make([]verdict, len(watches))
	if err == nil {
		defer end()
		err = checkWaits(ctx, tx, watches, verdicts)
	}
	w.reschedule(watches, verdicts)
	close(checked)
	return err
}

func (w *Watcher) begin(ctx context.Context) (tx *sql.Tx, end func(), err error) {
	conn, done, err := w.connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	release := func() {
		_ = conn.Close() // fails only if the connection is gone
		done()
	}
	tx, err = conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		release()
		return nil, nil, err
	}
	return tx, func() {
		_ = tx.Rollback() // likewise
		release()
	}, nil
}

func (w *Watcher) takeDue() (watches []*Watch, checked chan struct{}) {
	checked = make(chan struct{})
	w.mu.Lock()
	defer w.mu.Unlock()
	for watch := range w.slow {
		if watch.due {
			watch.due, watch.checked = false, checked
			watches = append(watches, watch)
		}
	}
	return watches, checked
}

// reschedule applies the verdicts. A transaction that is not waiting cannot be overdue until another timeout has passed.
func (w *Watcher) reschedule(watches []*Watch, verdicts []verdict) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, watch := range watches {
		watch.canceled = watch.canceled || verdicts[i].canceled
		pause := watch.timeout
		if remaining := verdicts[i].remaining; remaining > 0 {
			pause = min(pause, remaining)
		}
		if !watch.stopped {
			watch.timer.Reset(pause)
		}
	}
}

func (w *Watcher) warn(err error) {
	w.mu.Lock()
	recent := time.Since(w.warnedAt) < warnEvery
	if !recent {
		w.warnedAt = time.Now()
	}
	w.mu.Unlock()
	if !recent {
		w.log.Warn("cannot end long lock waits, so blocked work keeps waiting: the login role must be able to read pg_locks and call "+
			"pg_cancel_backend, and the server or its pooler needs a free connection", "error", err)
	}
}
