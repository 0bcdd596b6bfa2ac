//go:build integration

package cluster_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
)

// receivers registers services with the action "send", and returns the number of calls that they get.
func (w *world) receivers(at *machine, names ...string) *atomic.Int64 {
	calls := new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
	w.t.Cleanup(server.Close)
	w.await("the log has the latest level", func() bool { return at.Driver.Level() == txn.Level })
	for _, name := range names {
		w.await("the receiver is registered", func() bool {
			_, err := at.PutService(w.t.Context(), wire.ServiceSpec{Name: name, Actions: []wire.Action{{Name: "send", DoURL: server.URL}}})
			return err == nil
		})
	}
	return calls
}

func largeMessage(service string, delay time.Duration) []wire.Operation {
	payload := strconv.Quote(strings.Repeat("x", 20<<10))
	return []wire.Operation{{Service: service, Action: "send", Payload: []byte(payload), AfterCommit: true, Delay: delay}}
}

func TestLeadersKeepTheMemoryBudgetOfAFollowerThatIsDown(t *testing.T) {
	const budget = 1 << 20
	w := newWorld(t, 2)
	at, other, small := w.add("n1"), w.add("n2"), w.add("n3")
	at.change = func(c *node.Config) { c.MemoryBytes = 1 << 30 }
	other.change = at.change
	small.change = func(c *node.Config) { c.Cluster.MemoryBudgetBytes = budget }
	small.lacks = []string{"vitals"} // so that vitalsOf shows when its status arrived
	w.startAll()
	w.receivers(at, "later", "healthy")
	w.await("the others have heard from the small node", func() bool {
		return !at.vitalsOf(small).Heard.IsZero() && !other.vitalsOf(small).Heard.IsZero()
	})
	small.stop()
	send := func(shard uint32, service string, delay time.Duration) error {
		s := wire.Submission{ID: driver.NewID().WithHome(shard, 2).String(), Operations: largeMessage(service, delay)}
		_, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Submit(ctx, s) })
		return err
	}

	var err error
	w.await("the backlog is rejected", func() bool {
		err = send(0, "later", time.Hour)
		return code(err) == reason.Overloaded
	})
	if !strings.Contains(err.Error(), "node n3") {
		t.Errorf("the rejection does not name the small node: %v", err)
	}
	w.await("a healthy service is accepted", func() bool { return send(1, "healthy", 0) == nil })

	w.restart(small)
	w.await("the small node reports the backlog", func() bool { return metrictest.ValueOrZero(t, small.registry, "assent_memory_used_bytes") > budget/2 })
	if got := small.vitalsOf(small).Memory; got.Budget != budget || got.Use.Outbox > budget {
		t.Errorf("after catching up: %+v", got)
	}
}

func TestBacklogInOneShardMovesAnotherShardsKeysToTheHistory(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	at := w.add("n1")
	at.told = 1
	at.change = func(c *node.Config) { c.History.MaxAge, c.Cluster.MemoryBudgetBytes = time.Hour, 16<<10 }
	w.startAll()
	calls := w.receivers(at, "mail")
	const key = "order-1"
	home := driver.NewID().ForKey(key).Shard(2)
	keyed := func() (wire.Transaction, error) {
		return at.Submit(t.Context(), wire.Submission{ID: driver.NewID().ForKey(key).String(), IdempotencyKey: key, Operations: largeMessage("mail", 0)})
	}
	delayed := func(shard uint32) error {
		_, err := at.Submit(t.Context(), wire.Submission{ID: driver.NewID().WithHome(shard, 2).String(), Operations: largeMessage("mail", time.Hour)})
		return err
	}

	var first wire.Transaction
	w.await("the key commits", func() bool {
		var err error
		first, err = keyed()
		return err == nil
	})
	w.await("the other shard fills the budget", func() bool { return delayed(1-home) == nil })
	w.await("the outcome is archived", func() bool { return at.Driver.History().Status().Records == 1 })
	if err := delayed(home); code(err) != reason.Overloaded {
		t.Errorf("new work in the empty shard: %v", err)
	}
	if again, err := keyed(); err != nil || !again.Replayed || again.ID != first.ID || calls.Load() != 1 {
		t.Errorf("the repeated key got %+v, %v, after %d calls", again, err, calls.Load())
	}
}
