//go:build integration

package local

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func (s *system) commits(t *testing.T) {
	mail := s.Service("mail").AfterCommit("send")
	s.bank.Answer(assenttest.Yes("receipt"))
	local, order := s.order(t)
	submission := payment(order)
	submission.Completed = true
	submission.Operations = append(submission.Operations, assent.Operation{Service: "mail", Action: "send", Payload: order})
	got, err := s.Client.Commit(t.Context(), local, submission)
	testkit.NoError(t, err)
	if got.State != "committed" || got.Replayed || fmt.Sprintf("%s", got.Branches[0].RawResults) != `["receipt"]` {
		t.Errorf("result = %+v", got)
	}
	s.want(t, order, 1, 1)
	mail.Done(1)
}

func (s *system) refusal(t *testing.T) {
	s.bank.Answer(assenttest.No("insufficient funds"))
	defer s.bank.Answer(assenttest.Yes(nil))
	local, order := s.order(t)
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	wantKind(t, err, "aborted")
	wantError(t, err, "insufficient funds")
	s.want(t, order, 0, 0)
}

func (s *system) replay(t *testing.T) {
	for _, submission := range []assent.Submission{{IdempotencyKey: new("order/1")}, {ID: assent.NewID()}} {
		local, first := s.order(t)
		submission.Operations = payment(first).Operations
		_, err := s.Client.Commit(t.Context(), local, submission)
		testkit.NoError(t, err)
		local, second := s.order(t)
		_, err = s.Client.Commit(t.Context(), local, submission)
		wantKind(t, err, "replayed")
		s.want(t, first, 1, 1)
		s.want(t, second, 0, 0)
	}

	// Two calls with one id both get the mark.
	slow, second := s.order(t)
	tx, first := begin(t, s.open(t, "app", "shop"), sql.LevelDefault)
	submission, mark := payment(first), slow.Exec
	submission.ID = assent.NewID()
	slow.Exec = func(ctx context.Context, statement string) error {
		_, err := s.Client.Commit(ctx, assent.Local("shop-db", tx), submission)
		testkit.NoError(t, err)
		return mark(ctx, statement)
	}
	_, err := s.Client.Commit(t.Context(), slow, submission)
	wantKind(t, err, "replayed")
	s.want(t, first, 1, 1)
	s.want(t, second, 0, 0)
}

func (s *system) badInput(t *testing.T) {
	pool := s.open(t, "app", "shop")
	elsewhere, _ := begin(t, s.checks.db, sql.LevelDefault)
	defer func() { _ = elsewhere.Rollback() }()
	for cause, spoil := range map[string]func(*assent.LocalTx, *assent.Submission){
		"CANNOT_DECIDE":    func(l *assent.LocalTx, _ *assent.Submission) { l.Service = "bank" },
		"UNKNOWN_SERVICE":  func(l *assent.LocalTx, _ *assent.Submission) { l.Service = "absent" },
		"decided_by":       func(l *assent.LocalTx, _ *assent.Submission) { l.Service = "" },
		"idempotency key":  func(_ *assent.LocalTx, b *assent.Submission) { b.IdempotencyKey = new("") },
		"another database": func(l *assent.LocalTx, _ *assent.Submission) { l.Exec = assent.Local("", elsewhere).Exec },
		"whose database decides": func(_ *assent.LocalTx, b *assent.Submission) {
			b.Operations = append(b.Operations, atShop("SELECT 1"))
		},
		"outside a transaction": func(l *assent.LocalTx, _ *assent.Submission) {
			l.Exec = func(ctx context.Context, statement string) error {
				_, err := pool.ExecContext(ctx, statement)
				return err
			}
		},
	} {
		local, order := s.order(t)
		submission := payment(order)
		spoil(&local, &submission)
		_, err := s.Client.Commit(t.Context(), local, submission)
		wantError(t, err, cause)
		s.want(t, order, 0, 0)
	}
}

var errBroken = errors.New("the connection broke")

func (s *system) failedSteps(t *testing.T) {
	for name, c := range map[string]struct {
		spoil          func(l *assent.LocalTx, intact assent.LocalTx)
		kind           string
		rows, payments int
	}{
		"lost response to the mark": {func(l *assent.LocalTx, intact assent.LocalTx) {
			l.Exec = func(ctx context.Context, mark string) error { return errors.Join(intact.Exec(ctx, mark), errBroken) }
		}, "aborted", 0, 0},
		"unsent COMMIT": {func(l *assent.LocalTx, _ assent.LocalTx) {
			l.Commit = func(context.Context) error { return errBroken }
		}, "aborted", 0, 0},
		"lost response to COMMIT": {func(l *assent.LocalTx, intact assent.LocalTx) {
			l.Commit = func(ctx context.Context) error { return errors.Join(intact.Commit(ctx), errBroken) }
		}, "committed", 1, 1},
		"undone mark": {func(l *assent.LocalTx, intact assent.LocalTx) {
			l.Exec = func(ctx context.Context, mark string) error {
				return errors.Join(intact.Exec(ctx, "SAVEPOINT s"), intact.Exec(ctx, mark), intact.Exec(ctx, "ROLLBACK TO SAVEPOINT s"))
			}
		}, "lost", 1, 0},
		"mark after the idle timeout": {func(l *assent.LocalTx, intact assent.LocalTx) {
			l.IdleTimeout = 100 * time.Millisecond
			l.Exec = func(ctx context.Context, mark string) error {
				testkit.Await(t, "the check has run", func() bool {
					got, err := s.Client.Get(ctx, strings.Split(mark, "'")[1])
					return err == nil && got.Aborted()
				})
				return intact.Exec(ctx, mark)
			}
		}, "aborted", 0, 0},
	} {
		t.Log(name)
		local, order := s.order(t)
		c.spoil(&local, local)
		_, err := s.Client.Commit(t.Context(), local, payment(order))
		wantKind(t, err, c.kind)
		s.want(t, order, c.rows, c.payments)
	}
}

// interceptor calls after with the path of each POST that has been served. An error takes the place of the response.
type interceptor struct {
	http.Transport
	after func(path string) error
}

func (i *interceptor) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost {
		return i.Transport.RoundTrip(r)
	}
	// A request that follows a cancellation has only a second, which an overloaded machine may exceed.
	response, err := i.Transport.RoundTrip(r.WithContext(context.WithoutCancel(r.Context())))
	if err != nil {
		return nil, err
	}
	if err := i.after(r.URL.Path); err != nil {
		response.Body.Close()
		return nil, err
	}
	return response, nil
}

func (s *system) clientWith(t *testing.T, after func(path string) error) *assent.Client {
	transport := &interceptor{after: after}
	t.Cleanup(transport.CloseIdleConnections)
	client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, HTTPClient: &http.Client{Transport: transport}})
	testkit.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

func (s *system) lostResponses(t *testing.T) {
	for _, c := range []struct {
		path    string
		givesUp bool // otherwise only the first response is lost
		kind    string
		orders  int
	}{
		{"/transactions", false, "committed", 1},
		{"/commit", false, "committed", 1},
		{"/transactions", true, "aborted", 0},
		{"/commit", true, "unknown", 1},
	} {
		t.Logf("%+v", c)
		ctx, cancel := context.WithCancel(t.Context())
		var lost atomic.Bool
		client := s.clientWith(t, func(path string) error {
			if !strings.HasSuffix(path, c.path) || lost.Swap(true) && !c.givesUp {
				return nil
			}
			if c.givesUp {
				cancel()
			}
			return errBroken
		})
		local, order := s.order(t)
		_, err := client.Commit(ctx, local, payment(order))
		cancel()
		wantKind(t, err, c.kind)
		s.want(t, order, c.orders, c.orders)
	}
}

// commitWaits records the field wait of the commit requests that pass through it.
type commitWaits []string

func (w *commitWaits) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if strings.HasSuffix(r.URL.Path, "/commit") {
		var sent struct{ Wait string }
		body, err := r.GetBody()
		if err == nil {
			err = json.NewDecoder(body).Decode(&sent)
		}
		if err != nil {
			return nil, err
		}
		*w = append(*w, sent.Wait)
	}
	r.Close = true
	return http.DefaultTransport.RoundTrip(r)
}

func (s *system) decidedCommit(t *testing.T) {
	var waits commitWaits
	client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, HTTPClient: &http.Client{Transport: &waits}})
	testkit.NoError(t, err)
	defer client.Close()
	local, order := s.order(t)
	submission := payment(order)
	submission.Decided = true
	_, err = client.Commit(t.Context(), local, submission)
	testkit.NoError(t, err)
	if len(waits) == 0 || waits[0] != "decided" {
		t.Errorf("the commit requests wait for %q, want decided", waits)
	}
	s.want(t, order, 1, 1)
}

func (s *system) hangingConfirm(t *testing.T) {
	s.Service("stock").Answer(assenttest.Silent, participant.PhaseCommit)
	var stock struct{ HTTP json.RawMessage }
	testkit.NoError(t, json.Unmarshal([]byte(s.request(t, http.MethodGet, "/v1/services/stock")), &stock))
	const commutes = `{"http":%s,"operations":{"take":{"locks":[{"key":"book","mode":"commute"}]}}}`
	if response := s.send(t, http.MethodPut, "/v1/services/stock", fmt.Sprintf(commutes, stock.HTTP)); !strings.Contains(response, `"mode":"commute"`) {
		t.Fatal(response)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second) // less than the client allows other requests
	defer cancel()
	local, order := s.order(t)
	take := assent.Operation{Service: "stock", Payload: map[string]string{"op": "take"}}
	got, err := s.Client.Commit(ctx, local, assent.Submission{Timeout: 10 * time.Minute, Operations: []assent.Operation{take}})
	testkit.NoError(t, err)
	if got.State != "committing" {
		t.Errorf("state = %s, want committing", got.State)
	}
	s.want(t, order, 1, 0)
}

type panickingPayload struct{}

func (panickingPayload) MarshalJSON() ([]byte, error) { panic("in the payload") }

func (s *system) panics(t *testing.T) {
	local, order := s.order(t)
	defer func() {
		if recover() == nil {
			t.Error("the panic was swallowed")
		}
		s.want(t, order, 0, 0)
	}()
	_, _ = s.Client.Commit(t.Context(), local, assent.Submission{Operations: []assent.Operation{{Service: "bank", Payload: panickingPayload{}}}})
}

func (s *system) locks(t *testing.T) {
	local, order := s.order(t)
	local.Locks = []assent.Lock{assent.Exclusive("orders/1")}
	commit, reader, read := local.Commit, make(chan string, 1), make(chan error, 1)
	local.Commit = func(ctx context.Context) error {
		go func() {
			read <- s.Client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
				reader <- tx.ID()
				return tx.Lock(ctx, assent.Shared("orders/1").Of("shop-db"))
			})
		}()
		id := <-reader
		testkit.Await(t, "the reader waits", func() bool {
			got, err := s.Client.Get(ctx, id)
			return err == nil && got.WaitsFor != nil
		})
		return commit(ctx)
	}
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	testkit.NoError(t, err)
	testkit.NoError(t, <-read)
}

func (s *system) lostCommit(t *testing.T) {
	var ids []string
	for range 2 {
		local, order := s.order(t)
		got, err := s.Client.Commit(t.Context(), local, payment(order))
		testkit.NoError(t, err)
		ids = append(ids, got.ID)
	}
	s.sql(t, "shop", `DELETE FROM `+s.table+` WHERE txn = '`+ids[0]+`'`)
	s.request(t, http.MethodPost, "/v1/services/shop-db:verify")
	var list string
	testkit.Await(t, "the commit is listed", func() bool {
		list = s.request(t, http.MethodGet, "/v1/services/shop-db/lost-commits")
		return strings.Contains(list, ids[0])
	})
	if strings.Contains(list, ids[1]) {
		t.Errorf("%s is listed, but has its row: %s", ids[1], list)
	}
}

func (s *system) wrongAbort(t *testing.T) {
	local, order := s.order(t)
	local.Commit = local.Rollback
	got, err := s.Client.Commit(t.Context(), local, payment(order))
	wantKind(t, err, "lost")
	s.sql(t, "shop", `UPDATE `+s.table+` SET committed = TRUE WHERE txn = '`+got.ID+`'`) // as if the check had run in a copy
	s.stopAgent()
	s.stopAgent = s.startAgent(t, "shop-db")
	testkit.Await(t, "only that abort is a finding", func() bool {
		return strings.Contains(s.request(t, http.MethodGet, "/v1/findings"), "1 transaction aborted despite a local commit")
	})
	if list := s.request(t, http.MethodGet, "/v1/services/shop-db/lost-commits"); !strings.Contains(list, got.ID+`","state":"aborted"`) {
		t.Errorf("%s is not listed as aborted: %s", got.ID, list)
	}
}

// missingMarks leaves the database as a restore of pg_dump -n public does.
func (s *system) missingMarks(t *testing.T) {
	s.stopAgent()
	s.stopAgent = s.startAgent(t, "shop-db")
	local, order := s.order(t)
	got, err := s.Client.Commit(t.Context(), local, payment(order))
	testkit.NoError(t, err)
	s.stopAgent()
	s.sql(t, "shop", s.uninstall...)
	s.stopAgent = s.startAgentOf(t, "shop-db", s.settings(s.dsn(s.admin, "shop"))) // which could create the table
	if !s.agentLog.Contains("MARKS_MISSING") {
		t.Error("the agent's log does not name the cause")
	}
	var list string
	testkit.Await(t, "the verification has ended", func() bool {
		s.request(t, http.MethodPost, "/v1/services/shop-db:verify") // an early one may still reach the stopped agent
		list = s.request(t, http.MethodGet, "/v1/services/shop-db/lost-commits")
		return strings.Contains(list, "MARKS_MISSING") || strings.Contains(list, got.ID)
	})
	if strings.Contains(list, got.ID) {
		t.Errorf("%s is listed as lost: %s", got.ID, list)
	}
}

func (s *system) upgradedAgent(t *testing.T) {
	s.stopAgent()
	s.sql(t, "shop", `DELETE FROM assent_watermark WHERE shards = -10`)
	s.openAgent(t, "shop-db", "shop").Close()
	s.sql(t, "shop", s.uninstall...)
	s.startAgent(t, "upgraded")
	local, order := s.order(t)
	local.Service = "upgraded"
	_, err := s.Client.Commit(t.Context(), local, payment(order))
	wantError(t, err, "CANNOT_DECIDE")
	s.want(t, order, 0, 0)
}
