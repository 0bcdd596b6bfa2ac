package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent"
)

// When a wait times out, the error includes what the coordinator last reported that it was
// waiting for.
func TestTimeoutErrorIncludesLastKnownState(t *testing.T) {
	const waits = `"state":"preparing","branches":[{"id":"1","service":"bank","state":"prepared"},{"id":"2","service":"stock","state":"preparing","last_error":"connection refused"}]`
	unknown := func(id string) string {
		return fmt.Sprintf(`{"code":4,"message":"not in time","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo","reason":"OUTCOME_UNKNOWN","domain":"assent"},`+
			`{"@type":"type.googleapis.com/assent.v1.Transaction","id":%q,%s}]}`, id, waits)
	}
	for name, run := range map[string]func(context.Context, *assent.Client) error{
		"submit": func(ctx context.Context, c *assent.Client) error {
			_, err := c.Submit(ctx, assent.Submission{Operations: []assent.Operation{{Service: "stock", Payload: 1}}})
			return err
		},
		"step": func(ctx context.Context, c *assent.Client) error {
			return c.Run(ctx, func(ctx context.Context, tx *assent.Tx) error { return tx.Defer(ctx, "stock", 1) })
		},
		"commit": func(ctx context.Context, c *assent.Client) error {
			return c.Run(ctx, func(context.Context, *assent.Tx) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var asked atomic.Int64
			c := client(t, "http://coordinator", roundTripper(func(r *http.Request) (*http.Response, error) {
				w := httptest.NewRecorder()
				var body struct{ ID string }
				if r.Body != nil {
					_ = json.NewDecoder(r.Body).Decode(&body) // only begin and submit requests have one
				}
				id := body.ID
				if id == "" {
					id, _, _ = strings.Cut(strings.TrimPrefix(r.URL.Path, "/v1/transactions/"), "/")
				}
				switch {
				case r.Method != http.MethodPost:
					w.WriteHeader(http.StatusNotFound)
				case strings.HasSuffix(r.URL.Path, ":begin"):
					_, _ = fmt.Fprintf(w, `{"id":%q,"state":"active","branches":[]}`, id)
				case strings.HasSuffix(r.URL.Path, "/rollback"):
					_, _ = fmt.Fprintf(w, `{"id":%q,"state":"aborted","branches":[]}`, id)
				case asked.Add(1) > 1: // stop responding
					cancel()
					<-r.Context().Done()
					return nil, r.Context().Err()
				case name == "submit":
					_, _ = fmt.Fprintf(w, `{"id":%q,%s}`, id, waits)
				default:
					w.WriteHeader(http.StatusGatewayTimeout)
					_, _ = io.WriteString(w, unknown(id))
				}
				return w.Result(), nil
			}))
			err := run(ctx, c)
			if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "is waiting for stock: connection refused") {
				t.Errorf("error = %v, want a cancellation that names the pending branch", err)
			}
			if _, ok := errors.AsType[*assent.Error](err); ok {
				t.Errorf("the error is a rejection, which implies that nothing changed: %v", err)
			}
		})
	}
}

// An abort is retryable if its cause is transient, so that a new transaction may succeed.
func TestOnlyTransientAbortsAreRetryable(t *testing.T) {
	for want, errs := range map[bool][]assent.AbortedError{
		true: {
			{Reason: assent.ReasonDeadlock},
			{Reason: assent.ReasonWounded},
			{Reason: assent.ReasonLockTimeout},
			{Reason: assent.ReasonTooManyWaiters},
			{Reason: assent.ReasonExecuteConflict},
			{Reason: assent.ReasonExecutionLost},
			{Reason: assent.ReasonTimeout},
			{Reason: assent.ReasonIdleTimeout},
			{Reason: assent.ReasonVotedNo, Message: "the row is busy", Retry: true},
		},
		false: {
			{Reason: assent.ReasonVotedNo, Message: "the seat is taken"},
			{Reason: assent.ReasonVotedNo, Message: "not retryable: the seat is taken"},
			{Reason: assent.ReasonExecuteRefused},
			{Reason: assent.ReasonClientRollback},
			{Reason: assent.ReasonActionResultUnusable},
			{Reason: assent.ReasonWounded, Retry: true, Unsettled: true},
			{Reason: assent.ReasonTimeout, Unsettled: true},
		},
	} {
		for _, e := range errs {
			if e.Retryable() != want {
				t.Errorf("%s %q: Retryable() = %t", e.Reason, e.Message, !want)
			}
		}
	}
}
