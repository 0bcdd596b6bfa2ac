//go:build integration

package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// serveOwnBranches registers two services that accept own branches, and only confirm their rollbacks. Their locks are spread
// over all shards.
func (w *world) serveOwnBranches() {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"outcome":"rolled_back"}`)
	}))
	w.t.Cleanup(agent.Close)
	for _, name := range []string{"shop", "stock"} {
		spec := wire.ServiceSpec{
			Name: name, PrepareURL: agent.URL, CommitURL: agent.URL, RollbackURL: agent.URL, VoteURL: agent.URL,
			Capabilities: []string{"tombstone"}, LockPartitions: 8,
		}
		var err error
		w.await("the registration of "+name, func() bool {
			_, err = w.leader(0).PutService(w.t.Context(), spec)
			return code(err) != reason.NotReady && code(err) != reason.OutcomeUnknown
		})
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

// namingBegin returns a begin at a home shard that locks both services as a whole, and so needs every shard.
func namingBegin(home, shards uint32) wire.BeginRequest {
	own := func(service string) wire.StepOperation {
		return wire.StepOperation{Own: true, Operation: wire.Operation{Service: service}}
	}
	return wire.BeginRequest{
		ID: driver.NewID().WithHome(home, shards).String(), Timeout: time.Hour, IdleTimeout: 10 * time.Minute,
		Step: &wire.Step{Number: 1, Operations: []wire.StepOperation{own("shop"), own("stock")}},
	}
}

// checkTickets returns an error unless the response to namingBegin has two branches, and a ticket for each.
func checkTickets(got wire.Transaction, err error) error {
	if err != nil || got.State != wire.TxnActive || len(got.Branches) != 2 || len(got.Tickets) != 2 {
		return fmt.Errorf("got %+v, %w; want two branches with their tickets", got, err)
	}
	for i, text := range got.Tickets {
		var ticket struct {
			Transaction, Service string
			Branch               int
		}
		err := json.Unmarshal(text, &ticket)
		if err != nil || ticket.Transaction != got.ID || ticket.Service != got.Branches[i].Service || ticket.Branch != i+1 {
			return fmt.Errorf("ticket %d is %s", i, text)
		}
	}
	return nil
}

// A forwarded begin waits for its keys at all shards. It gets its tickets although its leader dies meanwhile, and a repeated
// begin adds no branch.
func TestBeginWithAStepSurvivesItsLeader(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	w.serveOwnBranches()
	dead := w.leader(1)
	at := w.other(dead)
	begin := func(b wire.BeginRequest) (wire.Transaction, error) {
		return repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Begin(ctx, b) })
	}
	rollBack := func(id string) {
		if _, err := repeated(t, func(ctx context.Context) (wire.Transaction, error) { return at.Rollback(ctx, id) }); err != nil {
			t.Fatal(err)
		}
	}
	holder := namingBegin(0, 2)
	held, err := begin(holder)
	if err := checkTickets(held, err); err != nil {
		t.Fatal(err)
	}
	w.await("later transactions are younger", func() bool { return time.Since(held.Age) > time.Millisecond })
	waiter, granted := namingBegin(1, 2), make(chan error, 1)
	go func() { granted <- checkTickets(begin(waiter)) }()
	w.await("the younger transaction waits", func() bool {
		got, _ := at.Transaction(t.Context(), waiter.ID)
		return got.WaitsFor != nil
	})
	dead.stop()
	if err := checkTickets(begin(holder)); err != nil {
		t.Fatalf("the repeated begin: %v", err)
	}
	if len(granted) > 0 {
		t.Fatalf("a begin did not wait for its keys: %v", <-granted)
	}
	rollBack(holder.ID)
	if err := <-granted; err != nil {
		t.Fatal(err)
	}
}
