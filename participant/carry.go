package participant

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"
)

// A coordinator gives a call up after a while and asks again. Work that were cancelled with its
// call would be begun anew at each try, and work that takes longer than one try would never be
// done. So it outlives the call: it goes on by itself, the next call of the branch waits for
// it, and then finds in the branch's row what came of it.
//
//	call ──► the branch's turn ──► work ──────────────► row ──► the next call's answer
//	             ▲                   │ └► answer, if the caller still waits
//	             │                   └─ ended by: a rollback, its time limit, Close
//	             └─ waits: any other call of the branch
//
// One call at a time works on a branch. A rollback does not wait for a prepare or an execute:
// it ends that, and then looks at what has become durable all the same.

// works are the calls at work.
type works struct {
	p       *Participant
	mu      sync.Mutex
	turns   map[branchKey]*turn
	left    map[Phase]int               // jobs whose callers have gone
	late    map[branchKey]time.Duration // limits that jobs have run into: the next one gets more
	closed  bool
	running sync.WaitGroup
}

// turn is a branch with a call. All but free is guarded by works.mu.
type turn struct {
	free      chan struct{} // capacity 1: full while a call works on the branch
	users     int           // calls that have the turn or wait for it
	rollbacks int           // of them, those that wait
	job       *job          // of the call that has the turn
}

// job is the work of one call.
type job struct {
	call  *Call
	ctx   context.Context //nolint:containedctx // of the work, not of the call
	stop  context.CancelFunc
	limit time.Duration
	left  bool // its caller has gone; guarded by works.mu
}

const (
	// workPatience is the first time limit of work, in CallTimeouts. At the limit a lost
	// connection is given up, which nobody else would notice, and the next try gets twice
	// as long.
	workPatience    = 2
	maxWorkTime     = time.Hour
	maxLateBranches = 1024
)

var errWorkTime = errors.New("the work took too long")

func (w *works) start(p *Participant) {
	w.p, w.turns, w.left, w.late = p, make(map[branchKey]*turn), make(map[Phase]int), make(map[branchKey]time.Duration)
}

// carrying is the key of a context of work; its value is the Participant.
type carrying struct{}

// Carry does the work of one call so that it outlives the call: if ctx ends first, Carry
// returns ctx's error, and the work goes on. A Resource that puts a way of its own before
// Prepare, Execute and Finish calls them in work, where they run as part of it.
func Carry[T any](ctx context.Context, p *Participant, c *Call, work func(context.Context) (T, error)) (T, error) {
	if ctx.Value(carrying{}) == p {
		return work(ctx)
	}
	var none T
	t, err := p.works.enter(ctx, c)
	if err != nil {
		return none, err
	}
	j, err := p.works.begin(ctx, t, c)
	if err != nil {
		p.works.leave(t, c)
		return none, err
	}
	type answer struct {
		value T
		err   error
		panic any
	}
	answered := make(chan answer, 1)
	go func() {
		defer p.works.running.Done()
		a := answer{err: errors.New("the service ended the goroutine of its work")}
		defer func() {
			if a.panic = recover(); a.panic != nil {
				said := fmt.Errorf("%v", a.panic)
				redacted := c.Redact(said)
				if redacted != said.Error() {
					a.panic = redacted // the caller's server logs it, too
				}
				p.log.Error("the service panicked", "service", p.cfg.Service, "call", c.Phase, "transaction", c.Transaction, "branch", c.Branch,
					"panic", redacted, "stack", string(debug.Stack()))
			}
			p.works.end(t, j, a.err)
			answered <- a
		}()
		if a.value, a.err = work(j.ctx); a.err != nil && j.ctx.Err() != nil {
			a.err = fmt.Errorf("%w: %w", errEndedMeanwhile, a.err)
		}
	}()
	select {
	case a := <-answered:
		if a.panic != nil {
			panic(a.panic) // the caller's server knows what to do
		}
		return a.value, a.err
	case <-ctx.Done():
		p.works.leaveAlone(j)
		return none, ctx.Err()
	}
}

// enter waits for the branch's turn. A rollback ends the prepare or execute that has it, unless
// it is older than that.
func (w *works) enter(ctx context.Context, c *Call) (*turn, error) {
	ends := c.Phase == PhaseRollback || c.Phase == phaseUndo
	if ends {
		if err := w.p.ours(ctx, c); err != nil { // which must end nothing here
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
		if t.job != nil && t.job.endedBy(c) && !w.p.open.interrupt(c) {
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
		w.dismiss(t, c)
		return nil, err
	}
	return t, nil
}

// endedBy reports whether a rollback ends the job.
func (j *job) endedBy(c *Call) bool {
	return j.call.undecided() && (&row{term: j.call.Term, token: j.call.Token}).stale(c) == nil
}

// undecided reports whether the call does the work of a branch that may still be rolled back.
func (c *Call) undecided() bool {
	return c.Phase == PhasePrepare || c.Phase == PhaseExecute || c.Phase == phaseDo
}

// begin makes the job of a call that has the branch's turn.
func (w *works) begin(ctx context.Context, t *turn, c *Call) (*job, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.closed:
		return nil, errClosing
	case t.rollbacks > 0 && c.undecided():
		return nil, fmt.Errorf("%w: the branch is about to be rolled back", ErrOverloaded)
	case w.left[c.Phase] >= w.p.cfg.Limits.MaxInFlight:
		return nil, fmt.Errorf("%w: the work of %d calls that were given up goes on", ErrOverloaded, w.left[c.Phase])
	}
	j := &job{call: c, limit: max(w.late[keyOf(c)], workPatience*w.p.cfg.Limits.CallTimeout, patience(ctx))}
	j.ctx, j.stop = context.WithTimeoutCause(context.WithValue(context.WithoutCancel(ctx), carrying{}, w.p), j.limit, errWorkTime)
	t.job = j
	w.running.Add(1)
	return j, nil
}

// patience is how long a caller waits: one that is not the HTTP binding may have more time than
// the calls of that.
func patience(ctx context.Context) time.Duration {
	until, bounded := ctx.Deadline()
	if !bounded {
		return maxWorkTime
	}
	return time.Until(until)
}

// end notes the end of a job, and gives the turn to the next call.
func (w *works) end(t *turn, j *job, err error) {
	c := j.call
	tooLong := err != nil && errors.Is(context.Cause(j.ctx), errWorkTime)
	j.stop()
	w.mu.Lock()
	t.job = nil
	if j.left {
		w.left[c.Phase]--
	}
	j.left = true // nobody is to be counted any more
	if !tooLong {
		delete(w.late, keyOf(c))
	} else {
		if len(w.late) >= maxLateBranches {
			clear(w.late)
		}
		w.late[keyOf(c)] = min(2*j.limit, maxWorkTime)
	}
	w.mu.Unlock()
	if tooLong {
		w.p.log.Warn("the work for a call was ended at its time limit; the next try gets twice as long", "service", w.p.cfg.Service,
			"call", c.Phase, "transaction", c.Transaction, "branch", c.Branch, "limit", j.limit)
	}
	w.leave(t, c)
}

// leave gives the turn to the next call.
func (w *works) leave(t *turn, c *Call) {
	<-t.free
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dismiss(t, c)
}

// dismiss forgets a branch that has no call. w.mu is held.
func (w *works) dismiss(t *turn, c *Call) {
	if t.users--; t.users == 0 {
		delete(w.turns, keyOf(c))
	}
}

// leaveAlone notes that the job's caller has gone.
func (w *works) leaveAlone(j *job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !j.left {
		j.left = true
		w.left[j.call.Phase]++
	}
}

// stop ends all work, without waiting for its end, and takes no more.
func (w *works) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	for _, t := range w.turns { // in any order: each is ended by itself
		if t.job != nil {
			t.job.stop()
		}
	}
}

// ours refuses the calls of another coordinator, of one that was replaced, and for other data.
func (p *Participant) ours(ctx context.Context, c *Call) error {
	if p.bind != nil {
		if err := p.bind(ctx, c); err != nil {
			return err
		}
	}
	return p.current(ctx, c)
}
