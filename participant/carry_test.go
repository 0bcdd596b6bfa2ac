package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/participant"
)

// slowly is a handler that blocks in each phase until the test releases it, and writes an
// entry.
type slowly struct {
	mu    sync.Mutex
	runs  map[string]int // by phase; "" holds the total
	began chan string    // receives the phase when its work begins
	goOn  chan struct{}
}

func newSlowly() *slowly {
	return &slowly{runs: map[string]int{}, began: make(chan string, 16), goOn: make(chan struct{})}
}

func (s *slowly) count(phase string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runs[phase]
}

func (s *slowly) work(ctx context.Context, tx *sql.Tx, b participant.Branch, phase string) error {
	s.mu.Lock()
	s.runs[phase]++
	s.mu.Unlock()
	if err := entry(ctx, tx, b, phase); err != nil {
		return err
	}
	s.began <- phase
	select {
	case <-s.goOn:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *slowly) Prepare(ctx context.Context, tx *sql.Tx, b participant.Branch) ([]json.RawMessage, error) {
	return nil, s.work(ctx, tx, b, "prepare")
}

func (s *slowly) Commit(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	return s.work(ctx, tx, b, "commit")
}

func (s *slowly) Rollback(ctx context.Context, tx *sql.Tx, b participant.Branch) error {
	return s.work(ctx, tx, b, "rollback")
}

// givenUp makes a call and cancels it once the work has started.
func (s *slowly) givenUp(t *testing.T, call func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- call(ctx) }()
	select {
	case <-s.began:
	case err := <-ended:
		t.Fatalf("the call returned before its work finished: %v", err)
	case <-time.After(deadline):
		t.Fatal("the work did not start")
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Fatalf("the canceled call returned %v, want context.Canceled", err)
	}
}

// outlivesItsCall cancels a call and retries it while the work is still running. The retry
// must get the result without running anything twice. finishes is set if the service has its
// own Commit and Rollback.
func outlivesItsCall(t *testing.T, begin func(*testing.T, *slowly) (*participant.Participant, *sql.DB), finishes bool) {
	for _, onePhase := range []bool{false, true} {
		s := newSlowly()
		p, db := begin(t, s)
		for i, end := range []participant.Phase{participant.PhaseCommit, participant.PhaseRollback} {
			if onePhase && end == participant.PhaseRollback {
				continue
			}
			tx := id(time.Now().UnixMilli() + int64(i))
			c := of(prepareCall(tx, `1`))
			c.OnePhase = onePhase
			prepare := func(ctx context.Context) error {
				v, err := p.Prepare(ctx, c)
				if err == nil && v.Vote != "yes" {
					t.Errorf("voted %+v", v)
				}
				return err
			}
			conclude := func(ctx context.Context) error {
				o, err := p.Finish(ctx, of(finishCall(tx, end)))
				if want := map[participant.Phase]participant.Outcome{participant.PhaseCommit: participant.OutcomeCommitted, participant.PhaseRollback: participant.OutcomeRolledBack}[end]; err == nil && o != want {
					t.Errorf("%s: unexpected result %s", end, o)
				}
				return err
			}
			calls := []func(context.Context) error{prepare}
			if !onePhase && finishes {
				calls = append(calls, conclude)
			}
			for _, call := range calls {
				s.givenUp(t, call)
				again := make(chan error, 3)
				for range cap(again) {
					go func() { again <- call(t.Context()) }()
				}
				s.goOn <- struct{}{}
				if onePhase && finishes { // a one-phase prepare also runs Commit
					<-s.began
					s.goOn <- struct{}{}
				}
				for range cap(again) {
					if err := <-again; err != nil {
						t.Error(err)
					}
				}
			}
			if !finishes && !onePhase {
				if err := conclude(t.Context()); err != nil {
					t.Error(err)
				}
			}
			want := 2 // one from the prepare, and one from the commit or rollback
			switch {
			case finishes:
			case end == participant.PhaseCommit:
				want = 1
			default:
				want = 0
			}
			if n := one(t, db, `SELECT count(*) FROM entry WHERE txn = '`+tx+`'`); n != want {
				t.Errorf("one_phase=%t, %s: %d entries, want %d", onePhase, end, n, want)
			}
		}
		for phase, most := range map[string]int{"prepare": 2, "commit": 1, "rollback": 1} {
			if n := s.count(phase); n > most {
				t.Errorf("one_phase=%t: %s ran %d times", onePhase, phase, n)
			}
		}
	}
}

func TestWorkOutlivesItsCall(t *testing.T) {
	outlivesItsCall(t, func(t *testing.T, s *slowly) (*participant.Participant, *sql.DB) {
		db := openLedger(t, ledgerFile(t))
		return start(t, db, with(s)), db
	}, true)
}

// A rollback cancels an abandoned prepare instead of waiting for it, despite concurrent calls
// for the branch, and none of the work persists. A deposed leader's rollback cancels nothing.
func TestRollbackCancelsRunningPrepare(t *testing.T) {
	s := newSlowly()
	db := openLedger(t, ledgerFile(t))
	p := start(t, db, with(s))
	tx := id(time.Now().UnixMilli())
	c := prepareCall(tx, `1`)
	c.Term = 2
	prepare := func(ctx context.Context) error {
		_, err := p.Prepare(ctx, c)
		return err
	}
	s.givenUp(t, prepare)
	short, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if o, err := p.Finish(short, finishCall(tx, participant.PhaseRollback)); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("an old leader's rollback: %s, %v", o, err)
	}
	var others sync.WaitGroup
	for range 4 {
		others.Go(func() { _ = prepare(t.Context()) }) // votes no, or fails with a retryable error
	}
	newer := finishCall(tx, participant.PhaseRollback)
	newer.Term = 2
	if o, err := p.Finish(t.Context(), newer); err != nil || o != participant.OutcomeRolledBack {
		t.Fatalf("outcome = %s, %v; want rolled_back", o, err)
	}
	others.Wait()
	vote(t, p, c, "no")
	if n := one(t, db, `SELECT count(*) FROM entry`); n != 0 {
		t.Errorf("%d entries of a branch that was rolled back, want 0", n)
	}
}

// Abandoned work is limited in count, per phase, and in duration. Work that times out gets a
// longer timeout on its next attempt.
func TestAbandonedWorkIsBounded(t *testing.T) {
	s := newSlowly()
	db := openLedger(t, ledgerFile(t))
	p := start(t, db, func(c *participant.Config) {
		c.Handler, c.Limits.MaxInFlight, c.Limits.CallTimeout = s, 1, time.Hour
	})
	now := time.Now().UnixMilli()
	s.givenUp(t, func(ctx context.Context) error {
		_, err := p.Prepare(ctx, prepareCall(id(now), `1`))
		return err
	})
	if v, err := p.Prepare(t.Context(), prepareCall(id(now), `1`)); !errors.Is(err, participant.ErrOverloaded) {
		t.Errorf("a second prepare: %+v, %v; want ErrOverloaded", v, err)
	}
	if o, err := p.Status(t.Context(), finishCall(id(now), participant.PhaseStatus)); err != nil {
		t.Errorf("status meanwhile: %s, %v", o, err)
	}
	p.Close() // cancels the work

	var longest atomic.Int64
	const needed = 100 * time.Millisecond
	p = start(t, db, func(c *participant.Config) {
		c.Limits.CallTimeout = 10 * time.Millisecond
		c.Handler = handler{commit: func(ctx context.Context, _ *sql.Tx, _ participant.Branch) error {
			until, _ := ctx.Deadline()
			given := time.Until(until)
			longest.Store(max(longest.Load(), int64(given)))
			if given < needed {
				<-ctx.Done()
			}
			return ctx.Err()
		}}
	})
	tx := id(now)
	vote(t, p, prepareCall(tx, `1`), "yes")
	for end := time.Now().Add(deadline); ; {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond) // as the HTTP binding does
		o, err := p.Finish(ctx, finishCall(tx, participant.PhaseCommit))
		cancel()
		if err == nil && o == participant.OutcomeCommitted {
			break
		}
		if !errors.Is(err, participant.ErrOverloaded) && !errors.Is(err, context.DeadlineExceeded) || time.Now().After(end) {
			t.Fatalf("outcome = %s, %v; want success after retries", o, err)
		}
	}
	if d := time.Duration(longest.Load()); d < needed {
		t.Errorf("longest timeout = %v, want at least %v", d, needed)
	}
}

// For a direct call, the context determines how long the work may take, however short the HTTP
// binding's timeout is.
func TestWorkInheritsCallerDeadline(t *testing.T) {
	var given time.Time
	p := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) {
		c.Limits.CallTimeout = time.Millisecond
		c.Handler = handler{prepare: func(ctx context.Context, _ *sql.Tx, _ participant.Branch) ([]json.RawMessage, error) {
			given, _ = ctx.Deadline()
			return nil, ctx.Err()
		}}
	})
	until := time.Now().Add(time.Hour / 2)
	ctx, cancel := context.WithDeadline(t.Context(), until)
	defer cancel()
	now := time.Now().UnixMilli()
	vote(t, p, prepareCall(id(now), `1`), "yes") // no deadline
	if given.Before(until) {
		t.Errorf("without a caller's deadline, the work's deadline %v is too early", given)
	}
	if v, err := p.Prepare(ctx, prepareCall(id(now+1), `1`)); err != nil || v.Vote != "yes" {
		t.Fatal(v, err)
	}
	if given.Before(until.Add(-time.Second)) {
		t.Errorf("the work's deadline = %v, want the caller's, %v", given, until)
	}
}

// Close cancels a call that holds its own branch's turn while it waits for another open
// branch's write lock.
func TestCloseCancelsBlockedWork(t *testing.T) {
	for range 8 { // branches are closed in any order
		p := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) { c.Limits.CallTimeout = time.Hour })
		now := time.Now().UnixMilli()
		execute(t, p, executeCall(id(now), 0, `{"account":"a","amount":-1}`), `{"free":99}`)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, _ = p.Finish(ctx, finishCall(id(now+1), participant.PhaseRollback)) // keeps running after its context ends
		cancel()
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			p.Close()
		}()
		select {
		case <-closed:
		case <-time.After(deadline):
			t.Fatal("Close hung")
		}
	}
}
