//go:build integration

package own

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// clientWith returns a client whose requests go through via.
func (s *system) clientWith(t *testing.T, via func(r *http.Request, send roundTripper) (*http.Response, error)) *assent.Client {
	transport := &http.Transport{}
	client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, HTTPClient: &http.Client{
		Transport: roundTripper(func(r *http.Request) (*http.Response, error) { return via(r, transport.RoundTrip) }),
	}})
	testkit.NoError(t, err)
	t.Cleanup(transport.CloseIdleConnections)
	t.Cleanup(client.Close)
	return client
}

// unaware returns a client whose heartbeats report no abort, so its functions keep running after one.
func (s *system) unaware(t *testing.T) *assent.Client {
	return s.clientWith(t, func(r *http.Request, send roundTripper) (*http.Response, error) {
		resp, err := send(r)
		if err != nil || !strings.HasSuffix(r.URL.Path, "/heartbeat") {
			return resp, err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		resp.Body = io.NopCloser(bytes.NewReader(bytes.ReplaceAll(body, []byte(`"abort`), []byte(`"other`))))
		return resp, err
	})
}

// noTimeouts outlast every wait of a test.
var noTimeouts = []assent.Option{assent.WithTimeout(time.Hour), assent.WithIdleTimeout(10 * time.Minute)}

// wantAbort returns the id of the transaction whose abort err reports.
func wantAbort(t *testing.T, err error, reason string) string {
	t.Helper()
	aborted, ok := errors.AsType[*assent.AbortedError](err)
	if !ok || aborted.Reason != reason || errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want only an abort with %s", err, reason)
	}
	return aborted.ID
}

// abortWhen runs an own branch, rolls it back once blocked returns true, and returns its id.
func (s *system) abortWhen(t *testing.T, d assent.OwnDatabase, f work, blocked func() bool) string {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	ids, ended := make(chan string, 1), make(chan error, 1)
	go func() {
		ended <- s.Client.Run(ctx, func(_ context.Context, tx *assent.Tx) error {
			ids <- tx.ID()
			return tx.Own(ctx, d, f, assent.Exclusive(tx.ID())) // even with the caller's context
		}, append(noTimeouts, assent.WithTries(1))...)
	}()
	poller.Await(t, "the function is blocked", blocked)
	_, err := s.Client.Rollback(ctx, <-ids)
	testkit.NoError(t, err)
	err = <-ended
	testkit.NoError(t, ctx.Err())
	return wantAbort(t, err, assent.ReasonClientRollback)
}

// Neither the application's pool nor the pooler has a connection to spare for the cancellation.
func (s *system) abortBehindPooler(t *testing.T) {
	bouncer := s.server.Bouncer(t, "pool_mode = transaction", "default_pool_size = 1")
	db, err := sql.Open("pgx", bouncer.DSN("shop")+"&default_query_exec_mode=exec")
	testkit.NoError(t, err)
	defer db.Close()
	db.SetMaxOpenConns(1)
	const slow = `SELECT pg_sleep(3600)`
	id := s.abortWhen(t, assent.OwnDatabase{Service: "shop-db", DB: db}, statements(insertOrder("pooled"), slow), func() (running bool) {
		testkit.NoError(t, s.shop.DB.QueryRow(`SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query = $1`, slow).Scan(&running))
		return running
	})
	_, err = db.ExecContext(t.Context(), `SELECT pg_sleep(0.1)`) // the cancellation does not hit the next statement
	testkit.NoError(t, err)
	s.wantRows(t, id, "pooled", 0, 0)
}

func (s *system) timeoutEndsStatementWithoutContext(t *testing.T) {
	err := s.unaware(t).Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, s.shop, func(_ context.Context, local *sql.Tx) error {
			_, err := local.Exec(`SELECT pg_sleep(120)`)
			if err == nil {
				t.Error("the statement ran to its end")
			}
			return err
		}, assent.Exclusive(tx.ID()))
	}, assent.WithTimeout(time.Second))
	if err == nil {
		t.Fatal("the transaction committed")
	}
}
