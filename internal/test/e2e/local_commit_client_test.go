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
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent"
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

// placeLocalOrder stores an order, with a payment and a message. It calls reach at each stage, and returns what
// the client reported: "committed", "failed", "unknown" or "lost".
func placeLocalOrder(ctx context.Context, client *assent.Client, db *sql.DB, order string, reach func(stage string)) string {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return "failed"
	}
	defer func() { _ = tx.Rollback() }() // unless it has ended
	if _, err := tx.ExecContext(ctx, "INSERT INTO transfer VALUES ('"+order+"', 0)"); err != nil {
		return "failed"
	}
	reach(stageWritten)
	plain := assent.Local("shop", tx)
	local := plain
	local.IdleTimeout = orderIdleTimeout
	local.Exec = func(ctx context.Context, statement string) error {
		reach(stageReady)
		return plain.Exec(ctx, statement)
	}
	local.Commit = func(ctx context.Context) error {
		reach(stageMarked)
		if err := plain.Commit(ctx); err != nil {
			return err
		}
		reach(stageCommitted)
		return nil
	}
	_, err = client.Commit(ctx, local, assent.Submission{Operations: []assent.Operation{
		{Service: "bank", Payload: map[string]string{"op": "reserving", "id": order}},
		{Service: "mail", Action: "send", Payload: order},
	}})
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
	failOn(t, err)
	defer db.Close()
	client, err := assent.New(assent.Config{HTTPClient: &http.Client{Transport: afterSubmission(func() { reach(stageSubmitted) })}})
	failOn(t, err)
	defer http.DefaultClient.CloseIdleConnections()
	defer client.Close()
	outcome := "failed"
	for outcome == "failed" && !frozen.Load() { // the system may still be recovering from an earlier fault
		outcome = placeLocalOrder(t.Context(), client, db, order, reach)
	}
	fmt.Println("outcome:", outcome)
}
