//go:build integration

package overload

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// submitsAt returns a client whose transactions have their homes on the given nodes in turn.
func (c *cluster) submitsAt(nodes []int, timeout time.Duration, ops operations) client {
	return func(ctx context.Context, w *world, n int) (wire.Transaction, error) {
		home := c.nodes[nodes[n%len(nodes)]]
		for {
			id, _ := txnid.Parse(w.newID())
			if c.logs[id.Shard(uint32(len(c.logs)))].leader.Load() == home {
				return home.driver.Submit(ctx, wire.Submission{ID: id.String(), Operations: ops(n), Timeout: timeout})
			}
		}
	}
}

// placement lists the nodes that have the users' work, and those that have the other work.
type placement struct {
	nodes         int
	shards        uint32
	users, others []int
}

var placements = []placement{
	{1, 1, []int{0}, []int{0}},
	{3, 6, []int{0, 1, 2}, []int{0, 1, 2}},
	{3, 6, []int{0}, []int{0, 1, 2}},
	{3, 6, []int{0, 1}, []int{2}},
}

func inEachPlacement(t *testing.T, name string, test func(*testing.T, *cluster, placement)) {
	for _, p := range placements {
		t.Run(fmt.Sprintf("%s %+v", name, p), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { test(t, newCluster(t, p.nodes, p.shards), p) })
		})
	}
}

func invalid(name string) operations {
	return func(int) []wire.Operation {
		return []wire.Operation{{Service: "cards", Action: name, Payload: []byte(invalidPayload)}}
	}
}

func nearlyAllCommit(t *testing.T, users *load) {
	t.Helper()
	commits := users.commits()
	t.Logf("%d of the users' %d transactions commit", commits, len(users.results))
	if 100*commits < 95*len(users.results) {
		t.Errorf("less than 95%% commit; %v", users)
	}
}

func TestUsersGoBeforeAnImport(t *testing.T) {
	const quota, seconds = 5, 70
	for _, job := range []struct {
		timeout time.Duration
		steps   int
	}{{30 * time.Second, 1}, {5 * time.Minute, 1}, {5 * time.Minute, 3}} {
		inEachPlacement(t, fmt.Sprint(job.timeout, " ", job.steps, " steps"), func(t *testing.T, w *cluster, p placement) {
			cards := w.register("cards", declaring(quota))
			imported := w.employ(w.submitsAt(p.others, job.timeout, calls(0, slices.Repeat([]string{"charge"}, job.steps)...)), 80, seconds)
			nearlyAllCommit(t, w.offer(w.submitsAt(p.users, 0, saga("cards")), phase{seconds, 0.7 * quota}))
			atLeast(t, 0.15, float64(job.steps)*imported.rate(0, seconds)/quota, imported)
			cards.keptItsQuota(t)
		})
	}
}

// Only the shard knows the timeout of a step's transaction.
func TestStepsGoBeforeAnImport(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const quota, seconds = 5, 60
		w := newWorld(t, 1)
		w.register("cards", declaring(quota))
		w.employ(submitsWithin(30*time.Second, saga("cards")), 80, seconds)
		nearlyAllCommit(t, w.offer(takesSteps(saga("cards")), phase{seconds, 0.7 * quota}))
	})
}

func TestUsersGoBeforeFailingMessages(t *testing.T) {
	inEachPlacement(t, "on", func(t *testing.T, w *cluster, p placement) {
		const quota, seconds, messages = 2, 300, 30
		cards := w.register("cards", declaring(quota))
		for n := range messages {
			if _, err := w.submitsAt(p.others, 0, invalid("send"))(t.Context(), w.world, n); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(20 * time.Second) // the first attempts are no background work
		before := cards.count(rm.Do)
		users := w.offer(w.submitsAt(p.users, 0, saga("cards")), phase{seconds, 0.7 * quota})
		nearlyAllCommit(t, users)
		if retries := cards.count(rm.Do) - before - users.commits(); retries < 0.15*quota*seconds {
			t.Errorf("the messages were retried %d times", retries)
		}
	})
}

// A few workers that wait for each response can use every turn that their node has borrowed, without asking for any.
func TestUsersDoNotStarveAnImport(t *testing.T) {
	for _, workers := range []int{3, 60} {
		inEachPlacement(t, fmt.Sprint(workers, " workers"), func(t *testing.T, w *cluster, p placement) {
			const quota, seconds = 20, 10
			w.register("cards", declaring(quota))
			imported := w.employ(w.submitsAt(p.others, 5*time.Minute, saga("cards")), 30, seconds)
			w.employ(w.submitsAt(p.users, 0, saga("cards")), workers, seconds).Wait()
			atLeast(t, 0.17, imported.rate(2, seconds)/quota, imported)
		})
	}
}

// Twelve validations and three deliveries need 3 s, and a third of the timeout is 3.3 s.
func TestShortQueueDoesNotSkipValidations(t *testing.T) {
	inEachPlacement(t, "on", func(t *testing.T, w *cluster, p placement) {
		cards := w.register("cards", declaring(5))
		six := func(c client) *load {
			l := &load{}
			for n := range 6 {
				l.Go(func() { l.run(w.world, c, n, time.Now()) })
			}
			return l
		}
		valid := six(w.submitsAt(p.others, 0, calls(0, "publish")))
		time.Sleep(300 * ms)
		refused := six(w.submitsAt(p.users, 0, invalid("publish"))).failures(0)["ACTION_REFUSED"]
		if commits := valid.commits(); commits != 6 || refused != 6 {
			t.Errorf("%d valid messages commit, and %d invalid ones are refused", commits, refused)
		}
		cards.keptItsQuota(t)
	})
}

func TestFloodOfValidationsStopsNeitherCommitsNorDeliveries(t *testing.T) {
	inEachPlacement(t, "on", func(t *testing.T, w *cluster, p placement) {
		const quota, seconds = 10, 15
		cards := w.register("cards", declaring(quota))
		l := w.offer(w.submitsAt(p.users, 0, calls(0, "publish")), phase{seconds, 2 * quota})
		time.Sleep(seconds * time.Second)
		if checked, sent := cards.count(rm.Validate), cards.count(rm.Do); checked < 0.7*quota*seconds || sent < 0.18*quota*seconds {
			t.Errorf("%d validations and %d deliveries", checked, sent)
		}
		if len(l.failures(0)) > 0 || l.slowest(0) > 3.4 {
			t.Errorf("latency up to %.1f s; %v", l.slowest(0), l)
		}
		if got := outcome(w.submitsAt(p.users, 0, invalid("publish"))(t.Context(), w.world, 0)); got != "ACTION_REFUSED" {
			t.Errorf("an invalid message just after the flood: %s", got)
		}
		cards.keptItsQuota(t)
	})
}

func TestExpiredValidationsDoNotGiveTheirTurnsToSagas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const quota, seconds = 10, 20
		w := newWorld(t, 1)
		cards := w.register("cards", declaring(quota))
		w.offer(submits(calls(0, "publish")), phase{seconds, 2 * quota})
		w.offer(submits(saga("cards")), phase{seconds, 3 * quota})
		time.Sleep(seconds * time.Second)
		if checked := cards.count(rm.Validate); checked < 0.35*quota*seconds { // half of four fifths
			t.Errorf("%d validations", checked)
		}
	})
}
