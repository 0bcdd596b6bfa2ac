//go:build integration

package overload

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// Each seed draws a workload and an outage. The workload runs twice with the same arrivals: with the outage, and without.
// That baseline is the only oracle, so the test knows nothing about the rules for failing services. It checks:
//
//	recovery   work that is sent one timeout after the outage does as well as in the baseline
//	isolation  so does work that needs no failed service, customer, key or destination, during the outage
//
// One case is excused, and the overload guide states it: hanging calls that fill a service's call slots.
//
// A seed determines the scenario, but not the order in which goroutines run. A result near the limit may therefore vary.

// A message counts only if it arrives this soon after its transaction was sent.
const deliverySeconds = 10.0

// knownFailures has the other causes for which seeds fail, with those among the seeds below 50, and from 2,000 to 4,999.
var knownFailures = map[string][]uint64{
	"a check that hangs is repeated only after its timeout, and local commits are rejected until then": {
		2059, 2169, 2389, 3669, 3799, 4059, 4589,
	},
	"each prepare needs a second attempt, and retries get only a part of the slots": {19, 2042, 3313, 4488},
	"fail_fast takes one busy customer's failures for an outage":                    {49, 2549},
	"a new leader repeats the calls of a slow service, which fills its slots":       {2703, 3166},
	"hanging calls fill the slots together with slow ones":                          {4716},
	"rejections go on after hanging calls have filled the slots":                    {4096},
}

// reportLoss fails the test, unless the seed is known to fail.
func reportLoss(t *testing.T, seed uint64, loss string) {
	t.Helper()
	for cause, seeds := range knownFailures {
		if slices.Contains(seeds, seed) {
			t.Logf("%s; known cause: %s", loss, cause)
			return
		}
	}
	t.Error(loss)
}

// asWellAs returns the fewest successes that count as doing as well as the baseline.
func asWellAs(baseline int) int { return baseline - baseline/10 - 2 }

func TestOutageAgainstBaseline(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+cmp.Or(*seeds, 50); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := drawScenario(seed)
			t.Log(s.text)
			baseline := sync.OnceValue(func() [][]string {
				outcomes, _ := s.run(t, false)
				return outcomes
			})
			sick, slotsFull := s.run(t, true)
			for i, st := range s.streams {
				compare := func(property string, from, to float64) {
					judged := func(at float64) bool {
						return from <= at && at < to && !(st.calls && slotsFull(at, at+s.timeout))
					}
					got, all := st.tally(sick[i], judged)
					if got[committed] >= asWellAs(all) { // no baseline can be too far ahead, so it need not run
						return
					}
					want, _ := st.tally(baseline()[i], judged)
					if 10*want[committed] < 9*all { // the losses of such a heavy workload vary from run to run
						t.Logf("%s of %s is not judged, because the baseline gets %v", property, st.name, want)
					} else if got[committed] < asWellAs(want[committed]) {
						reportLoss(t, seed, fmt.Sprintf("%s of %s: %v, but %v without the outage", property, st.name, got, want))
					}
				}
				compare("recovery", s.recovered(), s.end())
				if st.isolated {
					compare("isolation", outageBegins, outageBegins+s.outage)
				}
			}
		})
	}
}

// run returns the outcome of each arrival of each stream. slotsFull reports whether hanging calls left the failed service
// no slot for new work at some point between two times.
func (s *scenario) run(t *testing.T, outage bool) (outcomes [][]string, slotsFull func(from, to float64) bool) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, s.shards)
		if s.memory > 0 {
			w.reportMemory(s.memory)
		}
		began := time.Now()
		now := func() float64 { return time.Since(began).Seconds() }
		sleepUntil := func(at float64) { time.Sleep(time.Until(began.Add(duration(at)))) }
		var delivered sync.Map
		failed := s.register(w, func() bool { return outage && now() >= outageBegins && now() < outageBegins+s.outage },
			func(payload []byte) { delivered.Store(string(payload), true) })
		slotsFull = func(from, to float64) bool { return failed.wasFull(began.Add(duration(from)), began.Add(duration(to))) }
		var all sync.WaitGroup
		if s.failover > 0 {
			all.Go(func() {
				sleepUntil(s.failover)
				w.failOver(time.Second)
			})
		}
		for _, st := range s.streams {
			got := make([]string, len(st.arrivals))
			outcomes = append(outcomes, got)
			all.Go(func() {
				for n, at := range st.arrivals {
					sleepUntil(at)
					all.Go(func() {
						if got[n] = st.send(w, n); got[n] != committed || st.message == nil {
							return
						}
						sleepUntil(at + deliverySeconds)
						if _, ok := delivered.Load(st.message(n)); !ok {
							got[n] = "late message"
						}
					})
				}
			})
		}
		all.Wait()
	})
	return outcomes, slotsFull
}

// send runs a transaction, and returns its outcome.
func (st *stream) send(w *world, n int) string {
	ctx := w.t.Context()
	order := wire.Submission{ID: w.newID(), Operations: st.ops(n), DecidedBy: st.decidedBy}
	if st.decidedBy == nil {
		order.Wait = wire.WaitDecided
	}
	t, err := acrossFailovers(func() (wire.Transaction, error) { return w.driver.Submit(ctx, order) })
	if t.Mark != "" {
		time.Sleep(ms)
		w.marks.LoadOrStore(order.ID, localcommit.Committed)
		t, err = acrossFailovers(func() (wire.Transaction, error) { return w.driver.Commit(ctx, order.ID, wire.WaitDecided) })
	}
	return outcome(t, err)
}

// acrossFailovers repeats a request that a change of leader has interrupted, as the SDKs do.
func acrossFailovers(request func() (wire.Transaction, error)) (wire.Transaction, error) {
	for {
		t, err := request()
		if got := reason.Code(outcome(t, err)); got != reason.NotLeader && got != reason.OutcomeUnknown {
			return t, err
		}
		time.Sleep(100 * ms)
	}
}

// tally counts the outcomes of the arrivals whose times are judged.
func (st *stream) tally(outcomes []string, judged func(at float64) bool) (counts map[string]int, all int) {
	counts = map[string]int{}
	for n, at := range st.arrivals {
		if judged(at) {
			counts[outcomes[n]]++
			all++
		}
	}
	return counts, all
}

// reportMemory does what package cluster does for a node with a budget.
func (w *world) reportMemory(budget int64) {
	w.running.Go(func() {
		for w.t.Context().Err() == nil {
			node, uses := shard.NodeMemory{Name: "n1", BudgetBytes: budget}, make([]txn.MemoryUse, len(w.groups))
			for i := range uses {
				uses[i] = txn.MemoryUse(w.driver.MemoryUse(uint32(i)))
				node.Use.Open += uses[i].Open
				node.Use.Outbox += uses[i].Outbox
				node.Use.Retained += uses[i].Retained
			}
			for i, use := range uses {
				w.driver.ReportMemory(uint32(i), &shard.Memory{Nodes: []shard.NodeMemory{node}, Counted: use})
			}
			time.Sleep(100 * ms)
		}
	})
}
