//go:build integration

package local

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// heldChecks delays the commit requests until it is closed.
type heldChecks chan struct{}

func (h heldChecks) RoundTrip(r *http.Request) (*http.Response, error) {
	if path.Base(r.URL.Path) == "commit" {
		<-h
	}
	r = r.Clone(r.Context())
	r.Close = true
	return http.DefaultTransport.RoundTrip(r)
}

func (s *system) retryAfterEarlyReturn(t *testing.T) {
	s.bank.Answer(assenttest.Yes("receipt"))
	for _, submission := range []assent.Submission{{IdempotencyKey: new("early/1")}, {ID: assent.NewID()}} {
		held := make(heldChecks)
		client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, HTTPClient: &http.Client{Transport: held}, ReturnEarly: true})
		testkit.NoError(t, err)
		local, first := s.order(t)
		submission.Operations, submission.Timeout = payment(first).Operations, payment(first).Timeout
		got, err := client.Commit(t.Context(), local, submission)
		testkit.NoError(t, err)
		if got.State != "committing" || fmt.Sprintf("%s", got.Branches[0].RawResults) != `["receipt"]` {
			t.Errorf("result = %+v", got)
		}

		local, second := s.order(t)
		retried := make(chan error)
		go func() {
			_, err := s.Client.Commit(t.Context(), local, submission)
			retried <- err
		}()
		if submission.ID != "" { // this retry gets a mark, which fails, and its rollback request runs the check
			err = <-retried
			close(held)
		} else { // this one waits for the key
			close(held)
			err = <-retried
		}
		wantKind(t, err, "replayed")
		client.Close()
		s.want(t, first, 1, 1)
		s.want(t, second, 0, 0)
	}
}

// statementsOfAnOrder counts the round trips that the client adds between the application's BEGIN and COMMIT.
func (s *system) statementsOfAnOrder(t *testing.T) {
	var sent []string
	counted := func() (assent.LocalTx, string) {
		local, order := s.order(t)
		record := func(statement string) { sent = append(sent, strings.Join(strings.Fields(statement)[:2], " ")) }
		sent = nil
		return assent.LocalTx{
			Service: local.Service, Commit: local.Commit, Rollback: local.Rollback,
			Exec: func(ctx context.Context, statement string) error {
				record(statement)
				return local.Exec(ctx, statement)
			},
			Query: func(ctx context.Context, statement string) (string, error) {
				record(statement)
				return local.Query(ctx, statement)
			},
		}, order
	}
	local, order := counted()
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	testkit.NoError(t, err)
	if len(sent) != 2 { // the constraints and the mark
		t.Errorf("Commit sent %q", sent)
	}
	s.want(t, order, 1, 1)

	local, order = counted()
	testkit.NoError(t, s.Client.RunLocal(t.Context(), local, assent.Submission{}, func(ctx context.Context) error {
		return assent.Add(ctx, payment(order).Operations...)
	}))
	if len(sent) != 5 || !slices.Contains(sent, "SET CONSTRAINTS") { // two more for RunLocal, and one for Add
		t.Errorf("RunLocal sent %q", sent)
	}
	s.want(t, order, 1, 1)
}
