//go:build integration

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
	"github.com/assent-tx/assent/participant"
)

// shop is a coordinator and the adapter, as processes that are set up as README.md says, and
// a warehouse that refuses every order.
type shop struct {
	*account
	client         *assent.Client
	charge         assent.Operation
	restartAdapter func()
}

func newShop(ctx context.Context, t *testing.T) *shop {
	s := &shop{account: newAccount(t)}
	dir, address := t.TempDir(), testkit.Value(freeport.Address())(t)
	page := string(testkit.Value(os.ReadFile("README.md"))(t))
	page = strings.NewReplacer("127.0.0.1:8090", address, "=payments.headers", "="+filepath.Join(dir, "payments.headers")).Replace(page)
	quoted := func(after, until string) string {
		_, rest, found := strings.Cut(page, after)
		if !found {
			t.Fatalf("the README does not contain %q", after)
		}
		text, _, _ := strings.Cut(rest, until)
		return text
	}

	stop := func() {}
	s.restartAdapter = func() {
		stop()
		cmd := exec.Command(filepath.Join(binDir, "stripe"), "-listen", address, "-db", filepath.Join(dir, "payments.db"), "-stripe", s.url)
		cmd.Env = []string{"STRIPE_API_KEY=" + testAPIKey, "ADAPTER_TOKEN=" + testToken}
		stop = testkit.Value(start(address, cmd))(t)
	}
	s.restartAdapter()
	t.Cleanup(func() { stop() })

	warehouse := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		respond(w, http.StatusUnprocessableEntity, failure{Refused: true, Message: "sold out"})
	}))
	t.Cleanup(warehouse.Close)

	coordinator := testkit.Value(serveproc.New(filepath.Join(binDir, "assent"), filepath.Join(dir, "data"), "--shards", "1", "--credential", quoted("--credential ", "\n")))(t)
	t.Cleanup(coordinator.Kill)
	var payments participant.Registration
	var submission struct{ Operations [1]assent.Operation }
	err := errors.Join(
		json.Unmarshal([]byte(quoted("PUT /v1/services/payments\n", "\n\n")), &payments),
		json.Unmarshal([]byte(quoted("POST /v1/transactions\n", "```")), &submission),
		os.WriteFile(filepath.Join(dir, "payments.headers"), []byte("Authorization: Bearer "+testToken+"\n"), 0o600),
		coordinator.Start(ctx),
		participant.Register(ctx, nil, coordinator.URL, "payments", payments),
		participant.Register(ctx, nil, coordinator.URL, "warehouse", participant.Registration{
			Actions: map[string]participant.ActionEndpoints{"ship": {Do: warehouse.URL, Undo: warehouse.URL}},
		}))
	if err != nil {
		t.Fatal(err)
	}
	s.charge = submission.Operations[0]
	s.client = testkit.Value(assent.New(assent.Config{Endpoints: []string{coordinator.URL}}))(t)
	t.Cleanup(s.client.Close)
	return s
}

func TestChargesMatchTransactionOutcomes(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	s := newShop(ctx, t)
	ship := assent.Operation{Service: "warehouse", Action: "ship", Payload: 1}
	events := ""
	// submit checks the transaction's outcome and the new events that it causes at Stripe.
	submit := func(outcome, more string, operations ...assent.Operation) *assent.Transaction {
		t.Helper()
		tx, err := s.client.Submit(ctx, assent.Submission{Operations: operations, Completed: true, Timeout: time.Minute})
		if tx == nil {
			t.Fatal(err)
		}
		got := tx.State
		if tx.Abort != nil {
			got = fmt.Sprint(got, " ", tx.Abort.Reason, " ", tx.Abort.Message)
		}
		if !strings.HasPrefix(got, outcome) || tx.Hazard {
			t.Errorf("got %q, want %q without a hazard: %+v", got, outcome, *tx)
		}
		events = strings.TrimSpace(events + " " + more)
		s.expect(events)
		return tx
	}
	lostAndExpired := func(run func() reply) reply {
		defer s.expireKeys()
		return lost(run)
	}

	if result := submit("committed", "charge", s.charge).Branches[0].RawResult; string(result) != charged.says {
		t.Errorf("the result is %s", result)
	}
	submit("aborted ACTION_REFUSED sold out", "charge refund", s.charge, ship)

	// A decline is definite even though it is the response to a retry.
	bad := s.charge
	bad.Payload = json.RawMessage(orderWith(declinedCard))
	s.on("confirm", lost)
	submit("aborted ACTION_REFUSED "+declineText, "decline", bad)

	s.on("create", failWith(apiError(http.StatusTooManyRequests, "invalid_request_error", "rate_limit", "")))
	s.on("confirm", failWith(apiError(http.StatusServiceUnavailable, "api_error", "", "")))
	submit("committed", "charge", s.charge)

	// Retries come after Stripe has forgotten the keys, and one after the adapter was killed.
	s.on("confirm", func(run func() reply) reply {
		defer s.restartAdapter()
		return lostAndExpired(run)
	})
	s.on("refund", lostAndExpired)
	submit("aborted ACTION_REFUSED sold out", "charge refund", s.charge, ship)

	// The coordinator gives up without a result, so the undo has "result":null.
	once := s.charge
	once.Attempts = 1
	s.on("confirm", lostAndExpired)
	submit("aborted ACTION_FAILED", "charge refund", once)
}
