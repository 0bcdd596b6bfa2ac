//go:build integration

package overload

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

var (
	firstSeed = flag.Uint64("seed", 0, "the first seed of the seeded tests")
	seeds     = flag.Uint64("seeds", 0, "how many each runs; 0: its usual number")
)

// inTime is the part of their timeouts within which transactions must finish for the rule to protect them.
const inTime = 0.7

// source is one kind of client in a workload.
type source struct {
	// Either workers wait for their responses, or transactions arrive in phases.
	workers int
	phases  []phase

	identity    string
	interactive bool
	ops         operations
	timeout     time.Duration
}

type workload struct {
	shards               uint32
	workers, maxInFlight int
	work                 time.Duration
	sources              []source
	// If patience is set, a few further clients give up after that long.
	patience time.Duration
}

func pick[T any](dice *rand.Rand, choices ...T) T { return choices[dice.IntN(len(choices))] }

func drawWorkload(seed uint64) *workload {
	dice := rand.New(rand.NewPCG(seed, 65))
	w := &workload{
		shards: pick[uint32](dice, 1, 1, 3), workers: pick(dice, 0, 2, 8), maxInFlight: pick(dice, 8, 128),
		work: pick(dice, 10*ms, 40*ms, 100*ms),
	}
	for i := range 1 + dice.IntN(3) {
		s := source{identity: pick(dice, "", fmt.Sprint("client", i)), timeout: time.Minute}
		switch rate := pick(dice, 5.0, 15, 30); dice.IntN(4) {
		case 0: // a pool of workers
			s.workers = pick(dice, 4, 12, 30)
		case 1: // a job
			s.phases = []phase{{1, 2}, {0.5, 8 * rate}}
		case 2: // a spike
			s.phases = []phase{{1, 5}, {1.5, 3 * rate}, {2, 5}}
		default:
			s.phases = []phase{{6, rate}}
		}
		kind := dice.IntN(3)
		s.interactive = kind == 0
		s.ops = drawOperations(dice, kind == 1, i)
		w.sources = append(w.sources, s)
	}
	w.patience = pick(dice, 0, 50*ms, 500*ms)
	return w
}

func drawOperations(dice *rand.Rand, isSaga bool, source int) operations {
	mode, hot := pick(dice, wire.Exclusive, wire.Shared, wire.Commute), dice.IntN(2) == 0
	slow, slowEvery, slowUntil := pick(dice, 150*ms, 400*ms), pick(dice, 0, 0, 5, 20), pick(dice, 0, 0, 12)
	second := dice.IntN(2) == 0
	return func(n int) []wire.Operation {
		first, next := op("stock", fmt.Sprint(source, "-", n)), op("bank", fmt.Sprint(source, "-", n))
		if hot {
			first.Locks = []wire.DeclaredLock{{Key: "hot", Mode: mode}}
		}
		if isSaga {
			first, next = action("stock", "charge"), action("bank", "book")
		}
		if n < slowUntil || slowEvery > 0 && n%slowEvery == 0 { // a slow start misleads any prediction
			first = taking(slow, first)
		}
		if second {
			return []wire.Operation{first, next}
		}
		return []wire.Operation{first}
	}
}

// run returns the results of each source, with flow control or in a plain queue.
func (l *workload) run(t *testing.T, plain bool) (loads []*load) {
	bubble.Test(t, func(t *testing.T) {
		start := newWorld
		if plain {
			start = newPlainWorld
		}
		w := start(t, l.shards)
		w.register("stock", &service{workers: l.workers, maxInFlight: l.maxInFlight, work: l.work, finish: l.work / 2})
		w.register("bank", &service{work: 5 * ms})
		for _, s := range l.sources {
			c := submitsWithin(s.timeout, s.ops)
			if s.interactive {
				c = takesStepsWithin(s.timeout, s.ops)
			}
			if s.workers > 0 {
				loads = append(loads, w.employ(c.as(s.identity), s.workers, 4))
			} else {
				loads = append(loads, w.offer(c.as(s.identity), s.phases...))
			}
		}
		if l.patience > 0 { // they do the same work as the others, and may fail
			s := &l.sources[0]
			c := takesStepsWithin(s.timeout, func(n int) []wire.Operation { return s.ops(1_000_000 + n) })
			w.offer(c.givingUpAfter(l.patience).as(s.identity), phase{6, 2}).Wait()
		}
		for _, l := range loads {
			l.Wait()
		}
	})
	return loads
}

// finishesInTime reports whether no transaction was lost or has used more than inTime of its timeout.
func (l *workload) finishesInTime(loads []*load) bool {
	for i, s := range l.sources {
		if len(lost(loads[i])) > 0 || loads[i].slowest(0) > inTime*s.timeout.Seconds() {
			return false
		}
	}
	return true
}

// lost counts the transactions that were rejected or have timed out.
func lost(l *load) map[string]int {
	failed := l.failures(0)
	maps.DeleteFunc(failed, func(why string, _ int) bool { return why != overloaded && !strings.HasSuffix(why, "TIMEOUT") })
	return failed
}

// Each workload gets the shortest timeouts that it just meets in a plain queue, where flow control is most likely to do harm.
func TestWorkThatFinishesInAPlainQueueIsNotLost(t *testing.T) {
	checked := uint64(0)
	runs := cmp.Or(*seeds, 30)
	for seed := *firstSeed; seed < *firstSeed+runs; seed++ {
		l := drawWorkload(seed)
		for i, results := range l.run(t, true) {
			needed := max(results.slowest(0), 0.1) / (inTime - 0.02)
			l.sources[i].timeout = min(time.Duration(needed*1000)*ms, time.Minute)
		}
		if !l.finishesInTime(l.run(t, true)) {
			continue
		}
		checked++
		for i, results := range l.run(t, false) {
			if failed := lost(results); len(failed) > 0 {
				t.Errorf("source %d: %v; repeat: scripts/go.sh test -tags integration ./internal/test/sim/overload -run InAPlainQueue -seeds=1 -seed=%d", i, failed, seed)
			}
		}
	}
	t.Logf("%d of %d workloads finished in time", checked, runs)
	if checked < runs/3 {
		t.Error("too few workloads finished in time to show anything")
	}
}

func TestOrdinaryQueuesAreNotRejected(t *testing.T) {
	locking := func(mode wire.LockMode, d time.Duration) operations {
		return func(int) []wire.Operation {
			o := taking(d, op("stock", "hot"))
			o.Locks[0].Mode = mode
			return []wire.Operation{o}
		}
	}
	slowProvider := func(n int) []wire.Operation {
		return []wire.Operation{taking(time.Duration(100+n%7*n%5*600)*ms, action("stock", "charge"))}
	}
	for name, offer := range map[string]func(*world) []*load{
		"a few writers at a shared key": func(w *world) []*load {
			var writes []phase
			for range 5 {
				writes = append(writes, phase{4.9, 0}, phase{0.1, 80})
			}
			return []*load{w.offer(submits(locking(wire.Commute, 10*ms)), phase{30, 20}), w.offer(submits(locking(wire.Exclusive, 125*ms)), writes...)}
		},
		"workers that take steps at one key": func(w *world) []*load {
			return []*load{w.employ(takesSteps(locking(wire.Exclusive, 50*ms)), 12, 15)}
		},
		"a slow provider": func(w *world) []*load { return []*load{w.offer(submits(slowProvider), phase{30, 30})} },
		"a job that needs 42 s of its 60": func(w *world) []*load {
			return []*load{w.offer(submitsWithin(time.Minute, at("stock", "")), phase{4, 500})}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.register("stock", &service{workers: 2, work: 46 * ms})
				for _, l := range offer(w) {
					if len(l.failures(0)) > 0 {
						t.Error(l)
					}
				}
			})
		})
	}
}

func TestFloodIsAcceptedWithoutTheRule(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, func(cfg *shard.Config) { cfg.NoWaitingTimeRule = true })
		w.register("stock", busyService())
		l := w.offer(submits(at("stock", "")), phase{20, 80})
		if failed := l.failures(0); failed[overloaded] > 0 || failed["TIMEOUT"] == 0 {
			t.Error(l)
		}
	})
}

// Some clients are late whatever the queues do. That is no reason to reject others.
func TestLatenessThatAQueueHasNotCausedIsNoEvidence(t *testing.T) {
	dawdles := func(ctx context.Context, w *world, n int) (wire.Transaction, error) {
		begun, err := w.driver.Begin(ctx, wire.BeginRequest{ID: w.newID(), IdleTimeout: time.Minute})
		if err != nil {
			return begun, err
		}
		step := wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: op("stock", -1-n), Now: true}}}
		if t, err := w.driver.Enlist(ctx, begun.ID, step); err != nil {
			return t, err
		}
		time.Sleep(11 * time.Second)
		return w.driver.Commit(ctx, begun.ID, wire.WaitDecided)
	}
	for name, late := range map[string]client{
		"a slow client":       dawdles,
		"an impatient client": submitsWithin(time.Second, hotTransfer),
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.register("bank", &service{})
				w.register("stock", &service{workers: 4, work: 100 * ms})
				w.offer(late, phase{30, 20})
				ops := map[bool]operations{true: hotTransfer, false: at("stock", "")}[name == "an impatient client"]
				if l := w.employ(submits(ops), 20, 30); len(l.failures(0)) > 0 {
					t.Error(l)
				}
			})
		})
	}
}

// Transactions that expire during an outage, or wait for its end, do not show that the service has too much work.
// A flood that lasts through the outage is still rejected.
func TestOutageIsNoEvidence(t *testing.T) {
	b := &bottlenecks[0]
	for _, factor := range []float64{0.5, 3} {
		bubble.Test(t, func(t *testing.T) {
			w, stock := b.start(t, 1)
			l := w.offer(b.client, phase{55, factor * b.capacity})
			time.Sleep(4 * time.Second)
			stock.change(func() { stock.down = true })
			time.Sleep(15 * time.Second)
			stock.change(func() { stock.down = false })
			rejected := l.failures(19)[overloaded] > 0
			if rejected != (factor > 1) || l.rate(45, 55) < 0.8*min(factor, 1)*b.capacity {
				t.Errorf("at %.1f times the capacity: %v", factor, l)
			}
		})
	}
}
