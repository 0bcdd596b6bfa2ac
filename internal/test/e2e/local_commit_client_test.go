//go:build deep

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The stages of an order that a local commit decides.
const (
	stageWritten   = "written"   // the local work is done
	stageSubmitted = "submitted" // the submission is on its way
	stageReady     = "ready"     // the mark has arrived
	stageMarked    = "marked"
	stageCommitted = "committed" // the local COMMIT has returned
)

// orderIdleTimeout leaves time to inject a fault before the coordinator calls the check by itself.
const orderIdleTimeout = 4 * time.Second

// reservingFirst in the name of an order makes it use ReserveFirst, so that stageWritten follows stageSubmitted.
const reservingFirst = "first-"

// placeLocalOrder stores an order, with a payment and a message. It calls reach at each stage, and returns what
// the client reported: "committed", "failed", "unknown" or "lost".
func placeLocalOrder(ctx context.Context, client *assent.Client, db *sql.DB, order string, reach func(stage string)) string {
	submission := assent.Submission{Operations: []assent.Operation{
		{Service: "bank", Payload: map[string]string{"op": "reserving", "id": order}},
		{Service: "mail", Action: "send", Payload: order},
	}}
	write := func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "INSERT INTO transfer VALUES ('"+order+"', 0)"); err != nil {
			return err
		}
		reach(stageWritten)
		return nil
	}
	if strings.Contains(order, reservingFirst) {
		work := assent.Work("shop", db, func(ctx context.Context, tx *sql.Tx, _ *assent.Transaction) error { return write(ctx, tx) })
		work.IdleTimeout = orderIdleTimeout
		begin := work.Begin
		work.Begin = func(ctx context.Context) (assent.LocalTx, error) {
			reach(stageReady)
			local, err := begin(ctx)
			return reportingCommit(local, reach), err
		}
		_, err := client.ReserveFirst(ctx, submission, work)
		return outcomeOfOrder(err)
	}

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return "failed"
	}
	defer func() { _ = tx.Rollback() }() // unless it has ended
	if err := write(ctx, tx); err != nil {
		return "failed"
	}
	plain := assent.Local("shop", tx)
	local := reportingCommit(plain, reach)
	local.IdleTimeout = orderIdleTimeout
	local.Exec = func(ctx context.Context, statement string) error {
		reach(stageReady)
		return plain.Exec(ctx, statement)
	}
	_, err = client.Commit(ctx, local, submission)
	return outcomeOfOrder(err)
}

func reportingCommit(local assent.LocalTx, reach func(stage string)) assent.LocalTx {
	commit := local.Commit
	local.Commit = func(ctx context.Context) error {
		reach(stageMarked)
		if err := commit(ctx); err != nil {
			return err
		}
		reach(stageCommitted)
		return nil
	}
	return local
}

func outcomeOfOrder(err error) string {
	switch {
	case err == nil:
		return "committed"
	case errors.As(err, new(*assent.UnknownOutcomeError)):
		return "unknown"
	case errors.As(err, new(*assent.LocalCommitLostError)):
		return "lost"
	}
	return "failed"
}

// afterSubmission is a transport that starts its function once a submission is written, and calls it again before it
// returns the response.
type afterSubmission func()

func (f afterSubmission) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/v1/transactions" {
		defer f()
		written := func(httptrace.WroteRequestInfo) { go f() }
		r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{WroteRequest: written}))
	}
	return http.DefaultTransport.RoundTrip(r)
}

// freezingApplication places one order, and stops its own process at a stage. It prints "frozen" before that, and the
// outcome once it is continued.
func freezingApplication(t *testing.T, driver, dsn, order, stage string) {
	var frozen atomic.Bool
	freeze := sync.OnceFunc(func() {
		continued := make(chan os.Signal, 1)
		signal.Notify(continued, syscall.SIGCONT)
		frozen.Store(true)
		fmt.Println("frozen")
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
		<-continued // this thread may run on for a moment
	})
	reach := func(reached string) {
		if reached == stage {
			freeze()
		}
	}
	db, err := sql.Open(driver, dsn)
	testkit.NoError(t, err)
	defer db.Close()
	client, err := assent.New(assent.Config{HTTPClient: &http.Client{Transport: afterSubmission(func() { reach(stageSubmitted) })}})
	testkit.NoError(t, err)
	defer http.DefaultClient.CloseIdleConnections()
	defer client.Close()
	outcome := "failed"
	for outcome == "failed" && !frozen.Load() { // the system may still be recovering from an earlier fault
		outcome = placeLocalOrder(t.Context(), client, db, order, reach)
	}
	fmt.Println("outcome:", outcome)
}
