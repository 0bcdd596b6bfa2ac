//go:build integration

package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// registerBank registers a service that votes yes, and reports itself unavailable while down is true. It serves
// status, because the coordinator believes such a report only if a status request confirms it.
func registerBank(t *testing.T, at *machine, name string, down *atomic.Bool) {
	t.Helper()
	responses := map[string]string{
		"prepare": `{"vote":"yes"}`, "commit": `{"outcome":"committed"}`, "rollback": `{"outcome":"rolled_back"}`,
		"status": `{"outcome":"unknown"}`,
	}
	server := porttest.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, `{"error":"the database is down","unavailable":true}`)
			return
		}
		fmt.Fprint(w, responses[path.Base(r.URL.Path)])
	}))
	t.Cleanup(server.Close)
	testkit.Eventually(t, func() error {
		_, err := at.PutService(t.Context(), wire.ServiceSpec{
			Name: name, PrepareURL: server.URL + "/prepare", CommitURL: server.URL + "/commit", RollbackURL: server.URL + "/rollback",
			StatusURL: server.URL + "/status",
		})
		return err
	})
}

func TestSubmissionsWaitForAnUnreachableServiceAcrossNodesAndLeaders(t *testing.T) {
	base := t.TempDir()
	members := []*machine{newMachine(t, base, "n1"), newMachine(t, base, "n2"), newMachine(t, base, "n3")}
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)
	for _, m := range members {
		calls.Go(func() {
			if err := m.start(members, ""); err != nil {
				t.Error(m.name, err)
			}
		})
	}
	calls.Wait()
	var down atomic.Bool
	down.Store(true)
	registerBank(t, members[0], "a", new(atomic.Bool))
	registerBank(t, members[0], "b", &down)
	c := connect(t, assent.Config{Endpoints: []string{members[0].url(), members[1].url(), members[2].url()}})
	transfer := func(key string, timeout time.Duration) assent.Submission {
		locks := []assent.Lock{assent.Exclusive(key)}
		return assent.Submission{IdempotencyKey: &key, Timeout: timeout, Operations: []assent.Operation{
			{Service: "a", Payload: 1, Locks: locks}, {Service: "b", Payload: 1, Locks: locks},
		}}
	}

	// The first transfers begin, and reveal the outage. The client reports the later ones as aborted too.
	attempt := 0
	testkit.Await(t, "a transfer aborts without having begun", func() bool {
		attempt++
		_, err := c.Submit(t.Context(), transfer(fmt.Sprint("doomed/", attempt), 500*time.Millisecond))
		aborted, ok := errors.AsType[*assent.AbortedError](err)
		// On a busy machine, the time can run out before another shard has granted the lock.
		if !ok || aborted.Reason != assent.ReasonTimeout && aborted.Reason != assent.ReasonLockTimeout {
			t.Fatalf("the transfer ended with %v", err)
		}
		return aborted.Reason == assent.ReasonTimeout && aborted.Service == "b" && strings.Contains(aborted.Message, "never began")
	})

	for _, m := range members { // a follower gives the leader's reason
		testkit.Eventually(t, func() error {
			const body = `{"operations":[{"service":"a","payload":1,"locks":[{"key":"plain"}]},{"service":"b","payload":1}]}`
			status, text := testkit.Request{
				Method: http.MethodPost, URL: m.url() + "/v1/transactions", Body: body, Header: http.Header{"Assent-Timeout": {"1s"}},
			}.Send(t.Context(), t)
			if status != http.StatusServiceUnavailable || !strings.Contains(text, "NOT_READY") || !strings.Contains(text, "service_down") {
				return fmt.Errorf("%s responded with %d %s", m.name, status, text)
			}
			return nil
		})
	}

	const orders = 20
	openBefore := testkit.Value(members[0].Service(t.Context(), "b"))(t).OpenTransactions
	for i := range orders {
		calls.Go(func() {
			if _, err := c.Submit(t.Context(), transfer(fmt.Sprint("order/", i), 5*time.Minute)); err != nil {
				t.Errorf("order %d: %v", i, err)
			}
		})
	}
	var leader *machine
	testkit.Await(t, "the orders wait", func() bool {
		for _, m := range members {
			if m.leads(0) {
				leader = m
			}
		}
		b, err := members[0].Service(t.Context(), "b")
		waiting, begun := b.Health.WaitingSubmissions, b.OpenTransactions-openBefore // some begin if a leader has just moved
		return err == nil && waiting > 0 && waiting+begun >= orders && leader != nil
	})
	for i := range orders {
		calls.Go(func() {
			if got, err := c.Outcome(t.Context(), fmt.Sprint("order/", i)); err != nil || got.State != assent.KeyCommitted {
				t.Errorf("the outcome of order %d is %+v, %v", i, got, err)
			}
		})
	}
	testkit.NoError(t, leader.kill())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if got, err := c.Outcome(ctx, "unused"); err != nil || got.State != assent.KeyNoRecord {
		t.Errorf("the outcome of an unused key is %+v, %v", got, err)
	}
	down.Store(false)
	calls.Wait()
}
