package driver_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const shopIdentity = "0123abcd"

// registerDecider registers a service whose check gives the responses in turn, and then repeats the last. An empty one
// is a refusal with status 422.
func (s *system) registerDecider(t *testing.T, name, identity string, responses ...localcommit.Result) (calls *atomic.Int32) {
	t.Helper()
	calls = new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(rm.IdentityHeader, identity)
		if r.URL.Path != "/check" {
			return
		}
		response := responses[min(int(calls.Add(1)), len(responses))-1]
		if response == "" {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
		_, _ = io.WriteString(w, string(response))
	}))
	t.Cleanup(server.Close)
	if _, err := s.driver.PutService(t.Context(), wire.ServiceSpec{
		Name: name, Identity: identity, PrepareURL: server.URL + "/prepare", CommitURL: server.URL + "/commit", RollbackURL: server.URL + "/rollback",
		Actions: []wire.Action{{Name: localcommit.PostgreSQLCheck, DoURL: server.URL + "/check"}},
	}); err != nil {
		t.Fatal(err)
	}
	return calls
}

func localOrder() wire.Submission {
	order := keyed(driver.NewID().ForKey(orderKey).String(), orderKey)
	order.DecidedBy = &wire.DecidedBy{Service: "shop", IdleTimeout: time.Hour, Locks: []wire.DeclaredLock{{Key: "order/1"}}}
	return order
}

func (s *system) wantMark(t *testing.T, order wire.Submission) wire.Transaction {
	t.Helper()
	got, err := s.driver.Submit(t.Context(), order)
	if err != nil || !strings.Contains(got.Mark, order.ID+"', '"+shopIdentity) || !got.AwaitsLocalCommit || got.Ready.IsZero() {
		t.Fatalf("got %+v, %v; want a mark", got, err)
	}
	return got
}

func TestOnlyAnAgentsResultDecidesALocalCommit(t *testing.T) {
	t.Parallel()
	for found, state := range map[localcommit.Result]wire.TxnState{localcommit.Committed: "committed", localcommit.RolledBack: "aborted", localcommit.Forgotten: "aborted"} {
		t.Run(string(found), func(t *testing.T) {
			s, _ := startWithServices(t)
			calls := s.registerDecider(t, "shop", shopIdentity, "", "{}", localcommit.Open, found)
			got, err := s.driver.Commit(t.Context(), s.wantMark(t, localOrder()).ID, wire.WaitCompleted)
			if err != nil || got.State != state || got.Hazard != (found == localcommit.Forgotten) || calls.Load() < 4 {
				t.Errorf("after %d checks: %+v, %v; want %s", calls.Load(), got, err, state)
			}
		})
	}
}

// An agent of release 0.6.0 deletes only the marks with a plain localcommit.Scope, so it must not get marks with an OwnScope.
func TestMarkNamesItsInstallationUnlessAnAgentIsTooOld(t *testing.T) {
	t.Parallel()
	ownScope := regexp.MustCompile(localcommit.Scope("shop", "00000001") + `-[0-9a-f]{16}'\)$`)
	for mix, instances := range map[string]map[string]bool{"new": {"new": true}, "old": {"old": false}, "both": {"new": true, "old": false}} {
		t.Run(mix, func(t *testing.T) {
			s, _ := startWithServices(t)
			agent := httptest.NewServer(http.NotFoundHandler())
			t.Cleanup(agent.Close)
			for name, current := range instances {
				url := agent.URL + "/" + name
				if _, err := s.driver.PutService(t.Context(), wire.ServiceSpec{
					Name: "shop", Instance: name, Identity: shopIdentity, OwnWatermark: current, PrepareURL: url, CommitURL: url, RollbackURL: url,
					Actions: []wire.Action{{Name: localcommit.PostgreSQLCheck, DoURL: url}},
				}); err != nil {
					t.Fatal(err)
				}
			}
			_, hasOld := instances["old"]
			if mark := s.wantMark(t, localOrder()).Mark; ownScope.MatchString(mark) == hasOld {
				t.Errorf("the mark is %s", mark)
			}
		})
	}
}

func TestOnlyItsOwnSubmissionGetsTheMark(t *testing.T) {
	s, _ := startWithServices(t)
	s.registerDecider(t, "shop", shopIdentity, localcommit.Committed)
	order := localOrder()
	if first, retry := s.wantMark(t, order), s.wantMark(t, order); retry.Mark != first.Mark || len(first.Keys) != 3 {
		t.Errorf("got %+v and then %+v; want one mark and three keys", first, retry)
	}
	if got, err := s.driver.Transaction(t.Context(), order.ID); err != nil || got.Mark != "" {
		t.Errorf("a read got %+v, %v", got, err)
	}
	if _, err := s.driver.Submit(t.Context(), keyed(order.ID, orderKey)); !errors.Is(err, &reason.Error{Code: reason.IDConflict}) {
		t.Errorf("a retry without decided_by got %v", err)
	}
	if _, err := s.driver.Rollback(t.Context(), order.ID); !errors.Is(err, &reason.Error{Code: reason.AlreadyCommitted}) {
		t.Errorf("a rollback after the local commit got %v", err)
	}
	if got, err := s.driver.Submit(t.Context(), localOrder()); err != nil || got.ID != order.ID || !got.Replayed || got.Mark != "" {
		t.Errorf("the same key got %+v, %v; want a replay without a mark", got, err)
	}
}

func TestOperatorForcesALocalCommit(t *testing.T) {
	s, _ := startWithServices(t)
	s.registerDecider(t, "shop", shopIdentity, localcommit.Open)
	ready := s.wantMark(t, localOrder())
	got, err := s.driver.Settle(t.Context(), ready.ID, ready.LocalCheck().ID, wire.Settlement{Outcome: "committed", Reason: "lost", Force: true})
	if err != nil || !got.Terminal() || got.Abort != nil || !got.Hazard {
		t.Errorf("got %+v, %v; want a commit with a hazard", got, err)
	}
}

func TestUnusableDecidedByIsRejectedBeforeAnythingBegins(t *testing.T) {
	s, _ := startWithServices(t)
	s.registerDecider(t, "shop", shopIdentity, localcommit.Open)
	s.registerDecider(t, "same-database", shopIdentity, localcommit.Open)
	s.registerDecider(t, "no-agent", "any-text", localcommit.Open)
	for _, c := range []struct {
		decider, service, action, cause string
		code                            reason.Code
	}{
		{"nowhere", "a", "", "not registered", reason.UnknownService},
		{"b", "a", "", "cannot check a local commit", reason.CannotDecide},
		{"no-agent", "a", "", "cannot check a local commit", reason.CannotDecide},
		{"shop", "shop", "", "whose database decides", reason.InvalidField},
		{"shop", "same-database", "", "whose database decides", reason.InvalidField},
		{"shop", "shop", localcommit.PostgreSQLCheck, "only checks local commits", reason.InvalidAction},
	} {
		order := localOrder()
		order.DecidedBy.Service, order.Operations[0].Service, order.Operations[0].Action = c.decider, c.service, c.action
		if _, err := s.driver.Submit(t.Context(), order); !errors.Is(err, &reason.Error{Code: c.code}) || !strings.Contains(err.Error(), c.cause) {
			t.Errorf("%+v: %v", c, err)
		}
		if _, err := s.driver.Transaction(t.Context(), order.ID); !errors.Is(err, &reason.Error{Code: reason.NotFound}) {
			t.Errorf("%+v has begun: %v", c, err)
		}
	}
}

func TestAgentWithoutCheckRegistersBesidePendingLocalCommit(t *testing.T) {
	s, _ := startWithServices(t)
	s.registerDecider(t, "shop", shopIdentity, localcommit.Open)
	id := s.wantMark(t, localOrder()).ID
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	older := wire.ServiceSpec{
		Name: "shop", Identity: shopIdentity, PrepareURL: server.URL + "/prepare", CommitURL: server.URL + "/commit", RollbackURL: server.URL + "/rollback",
	}
	if err := s.driver.CheckRegistration(t.Context(), s.driver.Lists, older); err != nil {
		t.Fatal(err)
	}
	if _, err := s.driver.PutService(t.Context(), older); err != nil {
		t.Fatal(err)
	}
	s.registerDecider(t, "shop", shopIdentity, localcommit.Committed)
	if got, err := s.driver.Commit(t.Context(), id, wire.WaitCompleted); err != nil || got.State != "committed" {
		t.Errorf("with a current agent again: %+v, %v; want committed", got, err)
	}
}

func TestArchivedLocalCommitWithoutOperationsHoldsItsKey(t *testing.T) {
	s := startArchiving(t, 2, true)
	s.registerDecider(t, "shop", shopIdentity, localcommit.Committed)
	order := wire.Submission{ID: s.oldIDFor(orderKey), DecidedBy: &wire.DecidedBy{Service: "shop", IdleTimeout: time.Hour}}
	_, err := s.driver.Submit(t.Context(), order)
	wantCode(t, err, reason.EmptyOperations)

	order.IdempotencyKey = orderKey
	first := s.wantMark(t, order)
	if _, err := s.driver.Commit(t.Context(), first.ID, wire.WaitCompleted); err != nil {
		t.Fatal(err)
	}
	s.awaitArchived(first.ID)
	s.restart()
	for _, order.ID = range []string{first.ID, ""} {
		if got, err := s.driver.Submit(t.Context(), order); err != nil || got.ID != first.ID || !got.Replayed || got.Mark != "" || got.OnlyRead() {
			t.Errorf("with the id %q: got %+v, %v; want the replay of a write", order.ID, got, err)
		}
	}
	_, err = s.driver.Submit(t.Context(), localOrder())
	wantCode(t, err, reason.IdempotencyKeyConflict)
}
