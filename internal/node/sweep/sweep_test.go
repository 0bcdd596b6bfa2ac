package sweep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/schedule"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

const ours = "c1"

// world is a Coordinator with services that share one database.
type world struct {
	mu       sync.Mutex
	services map[string]Service
	prepared []rm.Prepared
	states   map[string]string // by transaction: a state, "expired" or "unreachable"; absent: unknown
	owner    string            // of the first branch of every known transaction

	cleanup                   cleanup.Failure
	listErr, endErr, abortErr error
	endless                   bool   // every page has a next one
	sticky                    bool   // rollbacks are acknowledged and change nothing
	onLookup                  func() // runs before a transaction is looked up
	onCheck                   func(wire.OrphanQuery) (wire.OrphanCheck, error)

	lists   []time.Time // of first pages
	ended   int
	aborted []string // the ids whose abort has been recorded
}

// start runs a Sweeper over one service, "bank", after edit has set up the world.
func start(t *testing.T, edit func(*world)) (*world, *Sweeper) {
	w := &world{services: map[string]Service{"bank": {Name: "bank"}}, states: map[string]string{}, owner: "bank"}
	edit(w)
	s, stop := New(w, ours, slog.New(slog.DiscardHandler)), make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { s.Run(stop) })
	t.Cleanup(func() {
		close(stop)
		running.Wait()
	})
	return w, s
}

// after lets time pass, and then runs f while nothing else does.
func (w *world) after(d time.Duration, f func()) {
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) add(cluster, state string) {
	id := txnid.Floor(uint64(len(w.prepared) + 1))
	w.prepared = append(w.prepared, rm.Prepared{Txn: id, Branch: 1, Cluster: cluster})
	if state != "unknown" {
		w.states[id.String()] = state
	}
}

func (w *world) Services() map[string]Service {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.services)
}

func (w *world) List(_ context.Context, _ Service, after string) (*rm.Listing, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if after == "" {
		w.lists = append(w.lists, time.Now())
	}
	from, _ := strconv.Atoi(after)
	to := min(from+rm.MaxListed, len(w.prepared))
	page := &rm.Listing{Branches: slices.Clone(w.prepared[from:to]), Cleanup: w.cleanup}
	if to < len(w.prepared) || w.endless {
		page.Next = strconv.Itoa(to)
	}
	return page, w.listErr
}

func (w *world) Transaction(_ context.Context, id string) (wire.Transaction, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.onLookup != nil {
		w.onLookup()
	}
	if code, ok := map[string]reason.Code{"": reason.NotFound, "expired": reason.IDExpired, "unreachable": reason.NotReady}[w.states[id]]; ok {
		return wire.Transaction{}, &reason.Error{Code: code}
	}
	return wire.Transaction{State: wire.TxnState(w.states[id]), Branches: []wire.Branch{{Service: w.owner, State: wire.BranchState(w.states[id])}}}, nil
}

func (w *world) CheckOrphan(_ context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.onCheck != nil {
		return w.onCheck(q)
	}
	return wire.OrphanCheck{Ruling: localcommit.NoRuling}, nil
}

func (w *world) RecordAbort(_ context.Context, id string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.abortErr == nil {
		w.aborted = append(w.aborted, id)
	}
	return w.abortErr
}

func (w *world) EndOrphan(_ context.Context, b wire.ListedBranch) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended++; w.endErr == nil && !w.sticky {
		w.prepared = slices.DeleteFunc(w.prepared, func(p rm.Prepared) bool { return p.Txn.String() == b.Transaction })
	}
	return w.endErr == nil, w.endErr
}

// causes returns the causes of the reported orphans.
func causes(s *Sweeper) string {
	var list []string
	for _, o := range s.Report().Orphans {
		list = append(list, o.Cause)
	}
	return strings.Join(list, " ")
}

const oneSweep = schedule.Tick + confirmAfter

func TestOnlyAbandonedBranchesAreRolledBack(t *testing.T) {
	for _, c := range []struct {
		cluster, state, owner string
		ended                 int
		cause                 string
	}{
		{ours, "active", "bank", 0, ""},
		{ours, "preparing", "bank", 0, ""},
		{ours, "committing", "bank", 0, ""},
		{ours, "aborting", "bank", 0, ""},
		{ours, "aborted", "bank", 1, ""},
		{ours, "unknown", "", 0, wire.OrphanUnrecorded},
		{ours, "aborted", "shop", 0, wire.OrphanOtherService},
		{ours, "committed", "bank", 0, wire.OrphanCommitted},
		{ours, "expired", "", 0, wire.OrphanExpired},
		{"c2", "unknown", "", 0, wire.OrphanOtherCluster},
		{"c2", "aborted", "bank", 0, wire.OrphanOtherCluster},
		{"", "unknown", "", 0, wire.OrphanUnnamedCluster},
		{"", "aborted", "bank", 0, wire.OrphanUnnamedCluster},
		{"", "preparing", "bank", 0, ""},
	} {
		bubble.Test(t, func(t *testing.T) {
			w, s := start(t, func(w *world) {
				w.add(c.cluster, c.state)
				w.owner = c.owner
			})
			w.after(oneSweep, func() {
				if got := causes(s); w.ended != c.ended || got != c.cause || len(s.Report().Errors) > 0 {
					t.Errorf("%+v: %d rollbacks, %+v", c, w.ended, s.Report())
				}
				if (len(w.aborted) > 0) != (c.cluster == ours && c.state == "unknown") {
					t.Errorf("%+v: recorded the aborts %v", c, w.aborted)
				}
			})
		})
	}
}

func TestBranchThatItsTransactionLacksIsReported(t *testing.T) {
	for _, state := range []string{"active", "preparing", "committing", "aborting", "aborted"} {
		bubble.Test(t, func(t *testing.T) {
			w, s := start(t, func(w *world) {
				w.add(ours, state)
				w.prepared[0].Branch = 2
			})
			w.after(oneSweep, func() {
				if w.ended != 0 || len(w.aborted) > 0 || causes(s) != wire.OrphanUnrecorded {
					t.Errorf("%s: %d rollbacks, the aborts %v, %+v", state, w.ended, w.aborted, s.Report())
				}
				w.prepared = nil
			})
			w.after(firstBackoff+oneSweep, func() {
				if causes(s) != "" {
					t.Errorf("%s: after the branch has ended: %+v", state, s.Report())
				}
			})
		})
	}
}

func TestAbortOfAnUnknownIDIsRetried(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) {
			w.add(ours, "unknown")
			w.abortErr = errors.New("no leader")
		})
		w.after(oneSweep, func() {
			if causes(s) != wire.OrphanUnrecorded || s.Report().Orphans[0].Error != "no leader" {
				t.Errorf("report = %+v, want an unrecorded orphan with the error", s.Report())
			}
			w.abortErr = nil
		})
		w.after(firstBackoff+oneSweep, func() {
			if len(w.aborted) != 1 || w.ended != 0 || causes(s) != wire.OrphanUnrecorded {
				t.Errorf("after the retry: the aborts %v, %d rollbacks, %+v", w.aborted, w.ended, s.Report())
			}
		})
	})
}

func TestBranchEndingDuringSweepIsNotAnOrphan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) {
			w.add(ours, "committed")
			w.add(ours, "aborted")
			w.add("c2", "unknown")
			w.onLookup = func() { w.prepared = nil }
		})
		w.after(oneSweep, func() {
			if len(w.lists) != 2 || w.ended != 0 || causes(s) != "" {
				t.Errorf("%d listings, %d rollbacks, %+v", len(w.lists), w.ended, s.Report())
			}
		})
	})
}

func TestARollbackThatChangesNothingIsReportedAndRetried(t *testing.T) {
	for want, edit := range map[string]func(*world){
		"status 412":  func(w *world) { w.endErr = errors.New("status 412") },
		"still lists": func(w *world) { w.sticky = true },
	} {
		bubble.Test(t, func(t *testing.T) {
			w, s := start(t, func(w *world) {
				w.add(ours, "aborted")
				edit(w)
			})
			w.after(oneSweep, func() {
				if causes(s) != wire.OrphanRollbackFailed || !strings.Contains(s.Report().Orphans[0].Error, want) {
					t.Errorf("report = %+v, want a failed rollback with its cause", s.Report())
				}
				w.endErr, w.sticky = nil, false
			})
			w.after(firstBackoff+oneSweep, func() {
				if len(w.prepared) > 0 || causes(s) != "" {
					t.Errorf("after the retry: %+v", s.Report())
				}
			})
		})
	}
}

func TestOneUnreachableShardDoesNotStopTheSweep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) {
			w.add(ours, "unreachable")
			w.add(ours, "aborted")
			w.add(ours, "expired")
		})
		w.after(oneSweep, func() {
			if r := s.Report(); w.ended != 1 || causes(s) != wire.OrphanExpired || len(r.Errors) != 1 {
				t.Errorf("%d rollbacks, %+v", w.ended, r)
			}
		})
	})
}

func TestFindingsOutlastAFailedSweep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) { w.add(ours, "committed") })
		w.after(oneSweep, func() { w.listErr, w.lists = errors.New("status 503"), nil })
		w.after(time.Hour, func() {
			r := s.Report()
			if causes(s) != wire.OrphanCommitted || len(r.Errors) != 1 || r.Errors[0].Error != "status 503" || !r.Errors[0].Since.Equal(w.lists[0]) {
				t.Errorf("report = %+v, want the earlier orphan and the listing's error", r)
			}
			if first, last := w.lists[1].Sub(w.lists[0]), w.lists[len(w.lists)-1].Sub(w.lists[len(w.lists)-2]); first != firstBackoff || last != interval {
				t.Errorf("backoff from %v to %v", first, last)
			}
			w.listErr, w.prepared = nil, nil
		})
		w.after(interval, func() {
			if r := s.Report(); len(r.Orphans)+len(r.Counts)+len(r.Errors) > 0 {
				t.Errorf("after recovery: %+v", r)
			}
		})
	})
}

func TestListingsAndReportsAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) {
			w.services["shop"] = Service{Name: "shop"}
			for range maxBranches + 1 {
				w.add("c2", "unknown")
			}
		})
		w.after(oneSweep, func() {
			r := s.Report() // both services list the same branches
			if len(r.Orphans) != maxOrphansPerService || r.Orphans[0].Cluster != "c2" || r.Counts["bank"] != maxBranches || r.Counts["shop"] != maxBranches || len(r.Errors) != 2 {
				t.Errorf("%d orphans of %v, %+v", len(r.Orphans), r.Counts, r.Errors)
			}
			w.prepared, w.endless = nil, true
		})
		w.after(interval, func() {
			if r := s.Report(); len(r.Orphans) > 0 || len(r.Errors) != 2 {
				t.Errorf("with endless pages: %+v", r)
			}
		})
	})
}

func TestSweepsRunPeriodicallyAndAfterChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(*world) {})
		expect := func(what string, within time.Duration, sweeps int, then func()) {
			t.Helper()
			w.after(within, func() {
				if len(w.lists) != sweeps {
					t.Errorf("%s: %d sweeps, want %d", what, len(w.lists), sweeps)
				}
				w.lists = nil
				then()
			})
		}
		expect("at first", interval, 1, func() {})
		expect("periodically", minGap+schedule.Tick, 1, func() { w.services["bank"] = Service{Name: "bank", Version: 1} })
		expect("registered again", schedule.Tick, 1, func() {
			s.Request("bank")
			s.Request("bank")
		})
		expect("right after a sweep", minGap-schedule.Tick, 0, func() { w.add("c2", "unknown") })
		expect("requested", time.Minute, 2, func() { w.services = nil }) // two listings of one sweep
		expect("not in charge", time.Hour, 0, func() {
			if causes(s) != "" {
				t.Errorf("a node that is not in charge reports %+v", s.Report())
			}
			w.services, w.prepared = map[string]Service{"bank": {Name: "bank", Version: 1}}, nil
		})
		expect("in charge again", schedule.Tick, 1, func() {})
	})
}

func TestSweepsAreSpreadOut(t *testing.T) {
	const services = 2000
	bubble.Test(t, func(t *testing.T) {
		w, _ := start(t, func(w *world) {
			for i := 1; i < services; i++ {
				w.services[fmt.Sprint(i)] = Service{Name: fmt.Sprint(i)}
			}
		})
		w.after(time.Minute, func() {
			if len(w.lists) != services {
				t.Fatalf("%d sweeps", len(w.lists))
			}
			for i, at := range w.lists[schedule.StartsPerTick:] {
				if at.Sub(w.lists[i]) < schedule.Tick {
					t.Fatalf("more than %d sweeps began at %v", schedule.StartsPerTick, at)
				}
			}
		})
	})
}

func TestFailingCleanupIsReportedUntilItRecovers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, s := start(t, func(w *world) { w.cleanup = cleanup.Failure{AgeMs: time.Hour.Milliseconds(), Error: "denied\x1b"} })
		w.after(oneSweep, func() {
			failures := s.Report().CleanupErrors
			if len(failures) != 1 || failures[0].Service != "bank" || time.Since(failures[0].Since) < time.Hour {
				t.Fatalf("failures = %+v", failures)
			}
			if text := failures[0].Error; !strings.HasPrefix(text, "denied") || strings.Contains(text, "\x1b") {
				t.Errorf("error = %q", text)
			}
			w.cleanup = cleanup.Failure{}
		})
		w.after(interval, func() {
			if failures := s.Report().CleanupErrors; len(failures) > 0 {
				t.Errorf("failures = %+v after the recovery", failures)
			}
		})
	})
}
