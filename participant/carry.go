package participant

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/batch"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// The coordinator abandons a call after a timeout and retries. If work were canceled with its call, it would restart on
// every attempt, and work that takes longer than one attempt would never finish. Work therefore outlives its call. The
// branch's next call waits for the work, and then finds the result in the branch's outcome row.
//
//	call ──► the branch's turn ──► work ──────────────► row ──► the next call's response
//	             ▲                   │ └► response, if the caller is still waiting
//	             │                   └─ canceled by: a rollback, its time limit, Close
//	             └─ any other call of the branch waits here
//
// Only one call works on a branch at a time, and that call is said to hold the branch's turn. A rollback does not wait
// for a prepare or an execute to finish. It cancels that work, and then checks what became durable anyway.

// jobTracker tracks the calls that are in progress.
type jobTracker struct {
	p              *Participant
	mu             sync.Mutex
	turns          map[protocol.BranchKey]*turn
	abandoned      map[Phase]int                        // number of jobs whose callers have stopped waiting
	extendedLimits map[protocol.BranchKey]time.Duration // the longer time limit for the next job of a branch that timed out
	closed         bool
	running        sync.WaitGroup
}

// turn serializes the calls of one branch. All fields except free are guarded by jobTracker.mu.
type turn struct {
	free      chan struct{} // capacity 1: full while a call works on the branch
	users     int           // calls that hold the turn or wait for it
	rollbacks int           // rollbacks that wait for the turn
	job       *job          // the job of the call that holds the turn
}

// job is the work of one call.
type job struct {
	call      *Call
	ctx       context.Context //nolint:containedctx // the work's context, not the call's
	stop      context.CancelFunc
	limit     time.Duration
	abandoned bool // its caller has stopped waiting; guarded by jobTracker.mu
}

const (
	// jobTimeoutFactor is the initial time limit of a job, in multiples of CallTimeout. The limit is the
	// only way to notice a dead connection. After a timeout, the next attempt gets twice as long.
	jobTimeoutFactor  = 2
	maxJobTime        = time.Hour
	maxExtendedLimits = 1024
)

var errJobTimeout = errors.New("the work took too long")

func (w *jobTracker) start(p *Participant) {
	w.p, w.turns, w.abandoned, w.extendedLimits = p, make(map[protocol.BranchKey]*turn), make(map[Phase]int),
		make(map[protocol.BranchKey]time.Duration)
}

// jobContextKey is the context key that marks a job's context. Its value is the jobTracker.
type jobContextKey struct{}

// Carry runs the work of one call so that it outlives the call: if ctx ends first, Carry returns
// ctx's error and the work continues. A Resource that wraps Prepare, Execute or Finish with logic of
// its own should call them from work, where they run as part of the same job.
func Carry[T any](ctx context.Context, p *Participant, c *Call, work func(context.Context) (T, error)) (T, error) {
	jobs := &p.tableOf(c).jobs
	if ctx.Value(jobContextKey{}) == jobs {
		return work(ctx)
	}
	var zero T
	ctx = p.mayOverflow(ctx, c.Phase)
	t, err := jobs.enter(ctx, c)
	if err != nil {
		return zero, err
	}
	j, err := jobs.begin(ctx, t, c)
	if err != nil {
		jobs.leave(t, c)
		return zero, err
	}
	type result struct {
		value T
		err   error
		panic any
	}
	done := make(chan result, 1)
	go func() {
		defer jobs.running.Done()
		batch.GrowStack()
		a := result{err: errors.New("the service exited the goroutine that ran its work")}
		defer func() {
			a.panic = recover()
			if a.panic != nil {
				cause := fmt.Errorf("%v", a.panic)
				redacted := c.Redact(cause)
				if redacted != cause.Error() {
					a.panic = redacted // the caller's server also logs the panic value
				}
				p.log.Error("the service panicked", "service", p.cfg.Service, "call", c.Phase, "transaction", c.Transaction, "branch", c.Branch,
					"panic", redacted, "stack", string(debug.Stack()))
			}
			jobs.end(t, j, a.err)
			done <- a
		}()
		release, err := p.takeCallSlot(j.ctx, c)
		if err != nil {
			a.err = err
		} else {
			defer release()
			a.value, a.err = work(j.ctx)
		}
		if a.err != nil && j.ctx.Err() != nil {
			a.err = fmt.Errorf("%w: %w", errEndedConcurrently, a.err)
		}
	}()
	select {
	case a := <-done:
		if a.panic != nil {
			panic(a.panic) // let the caller's server handle it
		}
		return a.value, a.err
	case <-ctx.Done():
		jobs.abandon(j)
		return zero, ctx.Err()
	}
}

// enter waits for the branch's turn. A rollback first cancels the prepare or execute that holds the
// turn, unless the rollback is stale.
func (w *jobTracker) enter(ctx context.Context, c *Call) (*turn, error) {
	ends := c.Phase == PhaseRollback || c.Phase == PhaseUndo
	if ends {
		if err := w.p.checkCall(ctx, c); err != nil { // a rejected call must not cancel anything
			return nil, err
		}
	}
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		return nil, errClosing
	}
	t := w.turns[keyOf(c)]
	if t == nil {
		t = &turn{free: make(chan struct{}, 1)}
		w.turns[keyOf(c)] = t
	}
	t.users++
	if ends {
		t.rollbacks++
		if t.job != nil && t.job.canceledBy(c) && (c.Phase == PhaseUndo || !w.p.open.interrupt(c)) {
			t.job.stop()
		}
	}
	w.mu.Unlock()
	var err error
	select {
	case t.free <- struct{}{}:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if !ends && err == nil {
		return t, nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if ends {
		t.rollbacks--
	}
	if err != nil {
		w.dropUser(t, c)
		return nil, err
	}
	return t, nil
}

// tryEnter takes the branch's turn, unless another call holds the turn or is waiting for it. The call c gets no job, so
// nothing can cancel its work.
func (w *jobTracker) tryEnter(c *Call) (release func(), taken bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || w.turns[keyOf(c)] != nil {
		return nil, false
	}
	t := &turn{free: make(chan struct{}, 1), users: 1}
	t.free <- struct{}{}
	w.turns[keyOf(c)] = t
	w.running.Add(1)
	return func() {
		w.leave(t, c)
		w.running.Done()
	}, true
}

// canceledBy reports whether the rollback c cancels the job.
func (j *job) canceledBy(c *Call) bool {
	return j.call.undecided() && j.call.stamp().Stale(c.stamp()) == nil
}

// undecided reports whether the call does the work of a branch that may still be rolled back.
func (c *Call) undecided() bool {
	return c.Phase == PhasePrepare || c.Phase == PhaseExecute || c.Phase == PhaseDo
}

// begin creates the job of a call that holds the branch's turn.
func (w *jobTracker) begin(ctx context.Context, t *turn, c *Call) (*job, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.closed:
		return nil, errClosing
	case t.rollbacks > 0 && c.undecided():
		return nil, fmt.Errorf("%w: the branch is about to be rolled back", ErrOverloaded)
	case w.abandoned[c.Phase] >= w.p.cfg.Limits.MaxInFlight:
		return nil, fmt.Errorf("%w: the work of %d abandoned calls is still running", ErrOverloaded, w.abandoned[c.Phase])
	}
	j := &job{call: c, limit: max(w.extendedLimits[keyOf(c)], jobTimeoutFactor*w.p.cfg.Limits.CallTimeout, callerTimeout(ctx))}
	j.ctx, j.stop = context.WithTimeoutCause(context.WithValue(context.WithoutCancel(ctx), jobContextKey{}, w), j.limit, errJobTimeout)
	t.job = j
	w.running.Add(1)
	return j, nil
}

// callerTimeout returns how long the caller will wait. A caller other than the HTTP binding may allow more
// time than CallTimeout.
func callerTimeout(ctx context.Context) time.Duration {
	until, bounded := ctx.Deadline()
	if !bounded {
		return maxJobTime
	}
	return time.Until(until)
}

// end records the end of a job and passes the turn to the next call.
func (w *jobTracker) end(t *turn, j *job, err error) {
	c := j.call
	tooLong := err != nil && errors.Is(context.Cause(j.ctx), errJobTimeout)
	j.stop()
	w.mu.Lock()
	t.job = nil
	if j.abandoned {
		w.abandoned[c.Phase]--
	}
	j.abandoned = true // keeps abandon from counting a finished job
	if !tooLong {
		delete(w.extendedLimits, keyOf(c))
	} else {
		if len(w.extendedLimits) >= maxExtendedLimits {
			clear(w.extendedLimits)
		}
		w.extendedLimits[keyOf(c)] = min(2*j.limit, maxJobTime)
	}
	w.mu.Unlock()
	if tooLong {
		w.p.log.Warn("the work for a call was canceled at its time limit; the next attempt gets twice as long", "service", w.p.cfg.Service,
			"call", c.Phase, "transaction", c.Transaction, "branch", c.Branch, "limit", j.limit)
	}
	w.leave(t, c)
}

// leave passes the turn to the next call.
func (w *jobTracker) leave(t *turn, c *Call) {
	<-t.free
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dropUser(t, c)
}

// dropUser removes a user of the turn, and deletes the turn if it was the last. w.mu must be held.
func (w *jobTracker) dropUser(t *turn, c *Call) {
	t.users--
	if t.users == 0 {
		delete(w.turns, keyOf(c))
	}
}

// abandon records that the job's caller has stopped waiting.
func (w *jobTracker) abandon(j *job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !j.abandoned {
		j.abandoned = true
		w.abandoned[j.call.Phase]++
	}
}

// stop cancels all jobs without waiting for them, and rejects new ones.
func (w *jobTracker) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	for _, t := range w.turns { // in any order: the jobs are independent
		if t.job != nil {
			t.job.stop()
		}
	}
}

// checkCall rejects calls from another cluster or a replaced incarnation, and calls intended for other data.
func (p *Participant) checkCall(ctx context.Context, c *Call) error {
	if err := p.checkIdentity(c); err != nil {
		return err
	}
	if err := p.branches.Bind(ctx, c.Cluster, c.Transaction); err != nil {
		return err
	}
	// The first call for each table reads what other processes have stored.
	if err := p.tableOf(c).Incarnations.Check(ctx, c.Cluster, c.Token, p.branches.RaiseIncarnation); err != nil {
		return err
	}
	// A new incarnation that has called for one table, of branches or of actions, also fences older incarnations out of
	// the other table.
	alreadyStored := func(_ context.Context, _, incarnation string) (string, error) { return incarnation, nil }
	return p.incarnations.Check(ctx, c.Cluster, c.Token, alreadyStored)
}

// carryChecked is Carry for a call that may write. It runs checkCall before work. With an error, it always returns the
// zero response.
func carryChecked[T any](ctx context.Context, p *Participant, c *Call, work func(context.Context) (T, error)) (T, error) {
	return Carry(ctx, p, c, func(ctx context.Context) (none T, err error) {
		if err := p.checkCall(ctx, c); err != nil {
			return none, err
		}
		// Record the watermark only after the check, because another cluster's watermark does not apply here.
		p.tableOf(c).Forget.Observe(c.home(), c.ForgottenBelow, c.VerifiedRun)
		response, err := work(ctx)
		if err != nil {
			return none, err
		}
		return response, nil
	})
}
