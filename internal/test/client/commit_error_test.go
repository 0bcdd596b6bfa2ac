package client

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// serverError is a driver's error with a SQLSTATE.
type serverError string

func (e serverError) Error() string    { return "SQLSTATE " + string(e) }
func (e serverError) SQLState() string { return string(e) }

// commitReturns is a pgx.Tx whose COMMIT returns err.
type commitReturns struct{ err error }

func (commitReturns) Exec(context.Context, string, ...any) (string, error) { return "", nil }
func (commitReturns) Rollback(context.Context) error                       { return nil }
func (c commitReturns) Commit(context.Context) error                       { return c.err }

// withFailingHook returns a transaction that commits, and whose after-commit hook then returns err.
func withFailingHook(err error) assent.LocalTx {
	local := assent.LocalPgx("shop", commitReturns{})
	commit := local.Commit
	local.Commit = func(ctx context.Context) error { return errors.Join(commit(ctx), err) }
	return local
}

var oneDebit = assent.Submission{Operations: []assent.Operation{{Service: "bank"}}}

func TestUnknownOutcomeWrapsOnlyAnErrorThatProvesTheRollback(t *testing.T) {
	failing := func(state serverError) assent.LocalTx { return assent.LocalPgx("shop", commitReturns{state}) }
	for name, c := range map[string]struct {
		local   assent.LocalTx
		wrapped bool
	}{
		"serialization failure":        {failing("40001"), true},
		"deadlock":                     {failing("40P01"), true},
		"deferred constraint":          {failing("23503"), true},
		"completion unknown":           {failing("40003"), false},
		"shutdown":                     {failing("57P01"), false},
		"hook's serialization failure": {withFailingHook(serverError("40001")), false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newShaky(t, false, func(w http.ResponseWriter, r *http.Request, _ bool) (bool, error) {
					if path.Base(r.URL.Path) != "commit" {
						return false, nil
					}
					return hasNoLeader(w, r, false)
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := s.Commit(ctx, c.local, oneDebit)
				if !errors.As(err, new(*assent.UnknownOutcomeError)) || errors.As(err, new(serverError)) != c.wrapped {
					t.Errorf("error = %v, want an unknown outcome that wraps the driver's error: %t", err, c.wrapped)
				}
			})
		})
	}
}

func TestErrorOfACommitThatSucceededIsLogged(t *testing.T) {
	var log testkit.LogBuffer
	coordinator := &shaky{}
	coordinator.recover()
	network := roundTripper(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		err := coordinator.serve(w, r)
		return w.Result(), err
	})
	client := connect(t, assent.Config{
		Endpoints: []string{"http://127.0.0.1:1"}, HTTPClient: &http.Client{Transport: network}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	committed, err := client.Commit(t.Context(), withFailingHook(errors.New("the cache is down")), oneDebit)
	testkit.NoError(t, err)
	if lines := log.Lines("WARN", committed.ID, "the cache is down"); len(lines) != 1 {
		t.Errorf("the log does not report the hook's error once:\n%s", log.String())
	}
}
