package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/nodetest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// startNode starts a node with the services "a", "b", "split" and "rows". The last two have 8 lock partitions, of depths
// 1 and 2. The services vote yes, unless the payload is "refuse".
func startNode(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	services := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		response := map[string]string{"/prepare": `{"vote":"yes"}`, "/commit": `{"outcome":"committed"}`, "/rollback": `{"outcome":"rolled_back"}`}[r.URL.Path]
		if strings.Contains(string(body), `"refuse"`) {
			response = `{"vote":"no","reason":"refused"}`
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, response)
	}))
	t.Cleanup(services.Close)
	m := nodetest.Start(t, cfg)
	for name, partitions := range map[string]uint32{"a": 1, "b": 1, "split": 8, "rows": 8} {
		spec := wire.ServiceSpec{Name: name, PrepareURL: services.URL + "/prepare", CommitURL: services.URL + "/commit", RollbackURL: services.URL + "/rollback", LockPartitions: partitions}
		if name == "rows" {
			spec.LockPartitionDepth = 2
		}
		if _, err := m.PutService(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func connect(t *testing.T, cfg assent.Config) *assent.Client {
	t.Helper()
	c, err := assent.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func write(service, key string, payload any) []assent.Operation {
	return []assent.Operation{{Service: service, Payload: payload, Locks: []assent.Lock{assent.Exclusive(key)}}}
}

func TestConcurrentSubmissionsShareRequests(t *testing.T) {
	reg := prometheus.NewRegistry()
	m := startNode(t, node.Config{Registry: reg})
	batched := func() float64 { return metrictest.ValueOrZero(t, reg, "assent_api_batch_lines_sum") }
	// Every caller must get its own outcome: a commit, an abort or a rejection.
	load := func(c *assent.Client) {
		var callers sync.WaitGroup
		for i := range 96 {
			callers.Go(func() {
				for round := range 3 {
					key, kind := fmt.Sprint("k/", i), (i+round)%3
					got, err := c.Submit(t.Context(), assent.Submission{
						Operations: write([]string{"a", "a", "missing"}[kind], key, []string{"work", "refuse", "work"}[kind]), Labels: map[string]string{"key": key},
					})
					var rejected *assent.Error
					if ok := []bool{err == nil, errors.As(err, new(*assent.AbortedError)), errors.As(err, &rejected) && rejected.Reason == assent.ReasonUnknownService}[kind]; !ok {
						t.Errorf("caller %d, kind %d: %v", i, kind, err)
					} else if kind < 2 && got.Labels["key"] != key {
						t.Errorf("caller %d got the transaction of %v", i, got.Labels)
					}
				}
			})
		}
		callers.Wait()
	}
	load(connect(t, assent.Config{Endpoints: []string{m.URL()}, DisableBatching: true}))
	load(client(t, m.URL(), nil)) // a custom HTTP client
	c := connect(t, assent.Config{Endpoints: []string{m.URL()}})
	for range 20 {
		if _, err := c.Submit(t.Context(), assent.Submission{Operations: write("a", "k", 1)}); err != nil {
			t.Fatal(err)
		}
	}
	if n := batched(); n != 0 {
		t.Fatalf("%v submissions were batched with batching off, or for a single caller, want 0", n)
	}
	testkit.Await(t, "a batch", func() bool {
		load(c)
		return batched() > 0 || t.Failed()
	})
}

func TestSubmitChoosesTheShardOfItsLock(t *testing.T) {
	const shards = 3
	c := connect(t, assent.Config{Endpoints: []string{startNode(t, node.Config{Shards: shards}).URL()}})
	homeOf := func(ctx context.Context, service, key string) uint32 {
		got, err := c.Submit(ctx, assent.Submission{Operations: write(service, key, 1)})
		if err != nil {
			t.Fatal(err)
		}
		id, err := txnid.Parse(got.ID)
		if err != nil {
			t.Fatal(err)
		}
		return id.Shard(shards)
	}
	homeOf(t.Context(), "split", "first") // the client learns the shards and the partitions
	for i := range 12 {
		user := fmt.Sprint("user-", i)
		if got, want := homeOf(t.Context(), "split", user+"/cart"), txn.LockShard("split", user, 8, shards); got != want {
			t.Errorf("%s: the home is shard %d, but the lock is at shard %d", user, got, want)
		}
	}
	homeOf(t.Context(), "rows", "first")
	for i := range 12 {
		row := fmt.Sprint("account/", i)
		if got, want := homeOf(t.Context(), "rows", row), txn.LockShard("rows", row, 8, shards); got != want {
			t.Errorf("%s: the home is shard %d, but the lock is at shard %d", row, got, want)
		}
	}
	homes := map[uint32]int{}
	for range 60 {
		homes[homeOf(t.Context(), "a", "hot")]++
	}
	if homes[txn.LockShard("a", "", 1, shards)] < 20 || len(homes) != shards {
		t.Errorf("the homes of a hot service, by shard: %v", homes)
	}
}
