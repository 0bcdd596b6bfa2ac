package client

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// These tests run in virtual time, with a Recorder and the real pool of database/sql.

const (
	poolSize     = 20
	reserveLimit = 128                     // the default
	poolWait     = 7500 * time.Millisecond // three quarters of the default idle timeout
	slowResponse = 250 * time.Millisecond  // after which a submission frees its slot
)

// emptyDatabase is a driver whose statements do nothing.
type emptyDatabase struct{}

func (d emptyDatabase) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (emptyDatabase) Driver() driver.Driver                          { return nil }
func (emptyDatabase) Prepare(string) (driver.Stmt, error)            { return nil, errors.ErrUnsupported }
func (d emptyDatabase) Begin() (driver.Tx, error)                    { return d, nil }
func (emptyDatabase) Commit() error                                  { return nil }
func (emptyDatabase) Rollback() error                                { return nil }
func (emptyDatabase) Close() error                                   { return nil }

func (emptyDatabase) ExecContext(context.Context, string, []driver.NamedValue) (driver.Result, error) {
	return driver.ResultNoRows, nil
}

// busyShop counts the steps of its orders.
type busyShop struct {
	*assenttest.Recorder
	db      *sql.DB
	callers sync.WaitGroup

	reserved, started, committed, timedOut atomic.Int64
}

func newBusyShop(t *testing.T) *busyShop {
	s := &busyShop{Recorder: assenttest.NewRecorder(t), db: sql.OpenDB(emptyDatabase{})}
	s.db.SetMaxOpenConns(poolSize)
	t.Cleanup(func() {
		s.callers.Wait()
		s.db.Close()
	})
	s.Answer("bank", s.reserve)
	return s
}

func (s *busyShop) reserve(context.Context, json.RawMessage) (any, error) {
	return s.reserved.Add(1), nil
}

func paying(service string) assent.Submission {
	return assent.Submission{Operations: []assent.Operation{{Service: service, Payload: 1}}}
}

func (s *busyShop) work(takes time.Duration) assent.LocalWork {
	return assent.Work("shop", s.db, func(context.Context, *sql.Tx, *assent.Transaction) error {
		s.started.Add(1)
		time.Sleep(takes)
		return nil
	})
}

// burst starts n orders, each of whose functions takes the given time.
func (s *busyShop) burst(t *testing.T, n int, service string, takes time.Duration) {
	for range n {
		s.callers.Go(func() {
			switch _, err := s.Client.ReserveFirst(t.Context(), paying(service), s.work(takes)); {
			case err == nil:
				s.committed.Add(1)
			case isNoConnection(err):
				s.timedOut.Add(1)
			case t.Context().Err() == nil:
				t.Error(err)
			}
		})
	}
	synctest.Wait()
}

func isNoConnection(err error) bool {
	aborted, ok := errors.AsType[*assent.AbortedError](err)
	return ok && aborted.Reason == "NO_CONNECTION" && aborted.Service == "shop" && aborted.Retryable() &&
		errors.Is(err, context.DeadlineExceeded)
}

// exhaust takes all connections.
func (s *busyShop) exhaust(t *testing.T) (release func()) {
	var taken []*sql.Conn
	for range poolSize {
		conn, err := s.db.Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		taken = append(taken, conn)
	}
	return func() {
		for _, conn := range taken {
			conn.Close()
		}
	}
}

func wantCount(t *testing.T, what string, got *atomic.Int64, want int) {
	t.Helper()
	if got.Load() != int64(want) {
		t.Errorf("%d calls have %s, want %d", got.Load(), what, want)
	}
}

func TestBurstReservesOnlyWhatThePoolCanStore(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		s.burst(t, 5000, "bank", 200*time.Millisecond) // 100 a second, so the burst lasts five idle timeouts
		for range 50 {
			if waiting := s.reserved.Load() - s.started.Load(); waiting > reserveLimit {
				t.Fatalf("%d calls have reserved and lack a connection", waiting)
			}
			time.Sleep(time.Second)
			synctest.Wait()
		}
		s.callers.Wait()
		wantCount(t, "committed", &s.committed, 5000)
	})
}

// Quick calls just before the stall are no evidence that other calls get through during it.
func TestStalledServiceDoesNotMultiplyTheLimit(t *testing.T) {
	for _, earlier := range []int{0, 1} {
		bubble.Test(t, func(t *testing.T) {
			s := newBusyShop(t)
			s.burst(t, earlier, "bank", 0)
			s.Answer("bank", s.queue(2*time.Second, 0))
			s.burst(t, 1000, "bank", 900*time.Millisecond) // 22 a second, which is enough for the limit, but not for twice as many
			s.callers.Wait()
			wantCount(t, "committed", &s.committed, earlier+1000)
		})
	}
}

func TestSlowPoolLowersTheLimitUntilItRecovers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		s.burst(t, 2000, "bank", 2*time.Second) // 10 a second, so some of the first calls must expire
		time.Sleep(poolWait + time.Second)
		expired := int(s.timedOut.Load())
		s.callers.Wait()
		wantCount(t, "committed", &s.committed, 2000-expired)

		s.burst(t, reserveLimit, "bank", 0)
		defer s.exhaust(t)()
		s.reserved.Store(0)
		s.burst(t, reserveLimit+1, "bank", 0)
		wantCount(t, "reserved", &s.reserved, reserveLimit)
	})
}

// queue returns an Answer that serves one call at a time after a stall. It refuses a call that would exceed the default timeout.
func (s *busyShop) queue(stall, each time.Duration) assenttest.Answer {
	var mu sync.Mutex
	freeAt := time.Now().Add(stall)
	return func(ctx context.Context, payload json.RawMessage) (any, error) {
		mu.Lock()
		wait := max(time.Until(freeAt), 0) + each
		freeAt = time.Now().Add(wait)
		mu.Unlock()
		if wait > 10*time.Second {
			return nil, errors.New("timed out")
		}
		return assenttest.Slow(wait, s.reserve)(ctx, payload)
	}
}

// If every submission gave up its slot after 250 ms, 512 a second would join a queue that serves 200.
func TestBurstDoesNotFloodASlowCoordinator(t *testing.T) {
	for _, stall := range []time.Duration{0, 3 * time.Second} {
		bubble.Test(t, func(t *testing.T) {
			s := newBusyShop(t)
			s.Answer("bank", s.queue(stall, 5*time.Millisecond))
			s.burst(t, 2500, "bank", 0)
			s.callers.Wait()
			wantCount(t, "committed", &s.committed, 2500)
		})
	}
}

func TestHotKeyDoesNotHoldUpOtherOrders(t *testing.T) {
	for _, each := range []time.Duration{30 * time.Millisecond, 3 * time.Second} {
		bubble.Test(t, func(t *testing.T) {
			s := newBusyShop(t)
			var turns atomic.Int64
			s.Answer("hot", func(ctx context.Context, payload json.RawMessage) (any, error) {
				return assenttest.Slow(time.Duration(turns.Add(1))*each, s.reserve)(ctx, payload)
			})
			s.burst(t, 600, "hot", 0)
			for range 8 {
				s.burst(t, 100, "hot", 0)
				var others sync.WaitGroup
				for range 50 {
					others.Go(func() {
						// The newest waiter probes, and its quick mark then frees the other slots.
						ctx, cancel := context.WithTimeout(t.Context(), 4*slowResponse)
						defer cancel()
						if _, err := s.Client.ReserveFirst(ctx, paying("bank"), s.work(0)); err != nil {
							t.Errorf("beside a key that is free every %v: %v", each, err)
						}
					})
				}
				others.Wait()
				time.Sleep(time.Second)
			}
		})
	}
}

func TestOrdersResumeAfterThePoolWasExhaustedForAMinute(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		release := s.exhaust(t)
		s.burst(t, 3000, "bank", time.Millisecond)
		time.Sleep(time.Minute + time.Second)
		const expired = reserveLimit * int(time.Minute/poolWait)
		wantCount(t, "timed out", &s.timedOut, expired)
		wantCount(t, "reserved", &s.reserved, expired+reserveLimit)
		release()
		s.callers.Wait()
		wantCount(t, "started their function", &s.started, 3000-expired)
		wantCount(t, "committed", &s.committed, 3000-expired)
	})
}

func TestHungServiceDoesNotHoldUpOtherOrders(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		s.Answer("hung", assenttest.Silent)
		s.burst(t, reserveLimit, "hung", 0)
		s.burst(t, 1, "bank", 0) // the oldest waiter
		s.burst(t, 2000, "hung", 0)
		s.burst(t, 1, "bank", 0) // the newest
		wantCount(t, "committed", &s.committed, 0)
		time.Sleep(slowResponse)
		synctest.Wait()
		wantCount(t, "committed", &s.committed, 2)

		time.Sleep(2 * time.Second) // by now the silence lets only single calls through
		s.burst(t, 100, "bank", 0)
		time.Sleep(4 * slowResponse)
		synctest.Wait()
		wantCount(t, "committed", &s.committed, 102)
	})
}

// A hot key makes its calls wait, and then lets many of them through.
func TestSlowSubmissionsCountAgainOnceTheyHaveReserved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		s.Answer("hot", assenttest.Slow(time.Second, s.reserve))
		s.burst(t, 2*reserveLimit, "hot", 0)
		if _, err := s.Client.ReserveFirst(t.Context(), paying("mail"), s.work(0)); err != nil { // overtakes them
			t.Fatal(err)
		}
		release := s.exhaust(t)
		time.Sleep(2 * time.Second)
		s.burst(t, 1, "bank", 0)
		wantCount(t, "reserved", &s.reserved, 2*reserveLimit)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := s.Client.ReserveFirst(ctx, paying("bank"), s.work(0))
		wantText(t, err, "nothing was submitted: context deadline exceeded; OVERLOADED: 256 earlier calls lack a connection")
		rejected, ok := errors.AsType[*assent.Error](err)
		if !ok || rejected.Details["cause"] != "reserve_first_limit" || rejected.Permanent() || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("error = %v, with the rejection %#v", err, rejected)
		}

		elsewhere := assent.Work("another shop", newBusyShop(t).db, func(context.Context, *sql.Tx, *assent.Transaction) error { return nil })
		if _, err := s.Client.ReserveFirst(t.Context(), paying("mail"), elsewhere); err != nil {
			t.Errorf("another deciding service: %v", err)
		}
		release()
		s.callers.Wait()
		wantCount(t, "committed", &s.committed, 2*reserveLimit+1)
	})
}

func wantText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("error = %v, want one with %q", err, text)
	}
}

func TestFailedCallsFreeTheirSlotsAndConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		s.Answer("refusing", assenttest.No("sold out"))
		s.Answer("hung", assenttest.Silent)
		begin := s.work(0).Begin
		changed := func(change func(*assent.LocalTx)) func(context.Context) (assent.LocalTx, error) {
			return func(ctx context.Context) (assent.LocalTx, error) {
				local, err := begin(context.WithoutCancel(ctx))
				change(&local)
				return local, err
			}
		}
		for cause, c := range map[string]struct {
			service string
			begin   func(context.Context) (assent.LocalTx, error)
		}{
			"sold out":          {"refusing", begin},
			"deadline exceeded": {"hung", begin},
			"needs Begin":       {"mail", nil},
			"closed":            {"mail", func(context.Context) (assent.LocalTx, error) { return assent.LocalTx{}, sql.ErrConnDone }},
			"in Begin":          {"mail", func(context.Context) (assent.LocalTx, error) { panic(errors.New("in Begin")) }},
			"and BeforeCommit":  {"mail", changed(func(l *assent.LocalTx) { l.BeforeCommit = nil })},
			"in the LocalWork":  {"mail", changed(func(l *assent.LocalTx) { l.Locks = []assent.Lock{assent.Shared("k")} })},
			"no connection":     {"mail", changed(func(*assent.LocalTx) { time.Sleep(poolWait + 1) })}, // a pool that cannot cancel a wait
		} {
			func() {
				defer func() {
					if err, ok := recover().(error); ok {
						wantText(t, err, cause)
					}
				}()
				ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second)
				defer cancel()
				_, err := s.Client.ReserveFirst(ctx, paying(c.service), assent.LocalWork{Service: "shop", Begin: c.begin})
				wantText(t, err, cause)
			}()
		}
		if s.started.Load() != 0 || s.db.Stats().InUse != 0 || len(s.Submissions()) != 0 {
			t.Fatalf("%d functions ran, %d connections are in use, and %v committed", s.started.Load(), s.db.Stats().InUse, s.Submissions())
		}
		defer s.exhaust(t)()
		s.burst(t, reserveLimit+1, "bank", 0)
		wantCount(t, "reserved", &s.reserved, reserveLimit)
	})
}

func TestReserveFirstRejectsMisuseBeforeItSubmits(t *testing.T) {
	s := newBusyShop(t)
	var kept context.Context
	nest := func(ctx context.Context, _ *assent.Transaction) error {
		kept = context.WithoutCancel(ctx) //nolint:fatcontext // as background work does
		_, err := s.Client.ReserveFirst(ctx, paying("bank"), s.work(0))
		return err
	}
	succeed := func(context.Context) error { return nil }
	local := assent.LocalTx{
		Service: "shop", Commit: succeed, Rollback: succeed, BeforeCommit: nest,
		Exec:  func(context.Context, string) error { return nil },
		Query: func(context.Context, string) (string, error) { return "", nil },
	}
	const inside = "inside an open transaction: call it first, or use Commit"
	_, err := s.Client.Commit(t.Context(), local, paying("mail"))
	wantText(t, err, inside)
	err = s.Client.RunLocal(t.Context(), local, paying("mail"), func(ctx context.Context) error { return nest(ctx, nil) })
	wantText(t, err, inside)
	outer := assent.LocalWork{Service: "shop", Begin: func(context.Context) (assent.LocalTx, error) { return local, nil }}
	_, err = s.Client.ReserveFirst(t.Context(), paying("mail"), outer)
	wantText(t, err, inside)
	_, err = s.Client.ReserveFirst(t.Context(), assent.Submission{}, s.work(0))
	wantText(t, err, "needs operations")
	_, err = assent.New(assent.Config{ReserveFirstLimit: -1})
	wantText(t, err, "must not be negative")
	wantCount(t, "reserved", &s.reserved, 0)

	if _, err := s.Client.ReserveFirst(kept, paying("bank"), s.work(0)); err != nil || len(s.Submissions()) != 1 {
		t.Errorf("a call after the outer transaction has ended: %v, with the submissions %v", err, s.Submissions())
	}
}

// orderWithin starts an order that has a deadline. It counts the order as timed out if it fails after its submission.
func (s *busyShop) orderWithin(t *testing.T, deadline, takes time.Duration) {
	s.callers.Go(func() {
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		if _, err := s.Client.ReserveFirst(ctx, paying("bank"), s.work(takes)); err == nil {
			s.committed.Add(1)
		} else if !strings.Contains(err.Error(), "nothing was submitted") {
			s.timedOut.Add(1)
		}
	})
}

func TestBurstMayUseItsWholeDeadline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		for range 1900 {
			s.orderWithin(t, 20*time.Second, 200*time.Millisecond) // the pool serves 100 a second
		}
		s.callers.Wait()
		wantCount(t, "committed", &s.committed, 1900)
	})
}

func TestOverloadRejectsBeforeItSubmits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newBusyShop(t)
		s.Answer("bank", assenttest.Slow(50*time.Millisecond, s.reserve))
		const orders = 3600 // 60 a second, of which the pool serves 20
		for range orders {
			s.orderWithin(t, 20*time.Second, time.Second)
			time.Sleep(time.Second / 60)
		}
		wantCount(t, "submitted in vain during the overload", &s.timedOut, 0)
		s.callers.Wait() // the last calls are late, and get slots because no others wait
		if undone := s.reserved.Load() - s.committed.Load(); undone > orders/50 || s.committed.Load() < orders/3 {
			t.Errorf("%d calls have committed, and %d have reserved in vain", s.committed.Load(), undone)
		}
	})
}
