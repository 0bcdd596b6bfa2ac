package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func rejectionReason(err error) string {
	if rejected, ok := errors.AsType[*assent.Error](err); ok {
		return rejected.Reason
	}
	return ""
}

func TestIdempotencyKeys(t *testing.T) {
	t.Parallel()
	n := startNode(t, node.Config{Shards: 2, History: history.Config{MaxAge: time.Hour, MaxBytes: 64 << 20}})
	c, ctx := connect(t, assent.Config{Endpoints: []string{n.URL()}}), t.Context()
	work := func(ctx context.Context, tx *assent.Tx) error { return tx.Defer(ctx, "b", 1) }

	t.Run("concurrent submissions commit once", func(t *testing.T) {
		const callers = 24 // enough for batches
		s := assent.Submission{IdempotencyKey: new("order/1 &=é"), Operations: write("a", "orders/1", 1), Completed: true}
		results := make(chan *assent.Transaction, callers)
		for range callers {
			go func() {
				got, err := c.Submit(ctx, s)
				if err != nil {
					t.Error(err)
				}
				results <- got
			}()
		}
		ids, originals := map[string]int{}, 0
		for range callers {
			if got := <-results; got != nil && got.State == "committed" {
				if ids[got.ID]++; !got.Replayed {
					originals++
				}
			}
		}
		if err := c.Run(ctx, work); err != nil { // the search must not find this one
			t.Fatal(err)
		}
		page, err := c.Search(ctx, assent.Query{IdempotencyKey: *s.IdempotencyKey})
		if err != nil || len(page.Transactions) != 1 || ids[page.Transactions[0].ID] != callers || originals != 1 {
			t.Errorf("ids = %v with %d originals, search = %+v, %v; want one transaction", ids, originals, page, err)
		}
		s.Operations = write("a", "orders/1", 2)
		if _, err := c.Submit(ctx, s); rejectionReason(err) != assent.ReasonIdempotencyKeyConflict {
			t.Errorf("other operations: error = %v, want a conflict", err)
		}
	})

	t.Run("the wait ends before the deadline", func(t *testing.T) {
		key := assent.WithIdempotencyKey("order/2")
		err := c.Run(ctx, func(ctx context.Context, _ *assent.Tx) (err error) {
			// On a busy machine, the response may miss a short deadline.
			for limit := time.Second; limit < 20*time.Second && rejectionReason(err) == ""; limit *= 2 {
				within, cancel := context.WithTimeout(ctx, limit)
				err = c.Run(within, work, key)
				cancel()
			}
			return err
		}, key)
		if e, ok := errors.AsType[*assent.Error](err); !ok || e.Reason != assent.ReasonIdempotencyKeyInUse || e.Permanent() {
			t.Errorf("error = %v, want a temporary rejection", err)
		}
	})

	t.Run("an inner replay is not the outer call's", func(t *testing.T) {
		key := assent.WithIdempotencyKey("order/3")
		if err := c.Run(ctx, work, key); err != nil {
			t.Fatal(err)
		}
		err := c.Run(ctx, func(ctx context.Context, _ *assent.Tx) error { return c.Run(ctx, work, key) })
		if err == nil || errors.As(err, new(*assent.ReplayedError)) {
			t.Errorf("error = %#v, want a plain failure", err)
		}
	})

	t.Run("invalid UTF-8 is rejected", func(t *testing.T) {
		if err := c.Run(ctx, work, assent.WithIdempotencyKey("order/\xff")); rejectionReason(err) != "INVALID_FIELD" || !strings.Contains(err.Error(), "UTF-8") {
			t.Errorf("error = %v, want INVALID_FIELD for the encoding", err)
		}
	})
}

// If the submission were repeated to wait for completion, it would run once its holder is forgotten.
func TestReplayedSubmissionAwaitsItsHolder(t *testing.T) {
	holder := assent.NewID()
	c := answeredBy(t, func(w http.ResponseWriter, r *http.Request) bool {
		switch r.Method + " " + r.URL.Path {
		case "POST /v1/transactions":
			fmt.Fprintf(w, `{"id":%q,"state":"committing","replayed":true,"idempotency_key":"k"}`, holder)
		case "GET /v1/transactions/" + holder:
			turnAway(w, http.StatusNotFound, assent.ReasonNotFound)
		default:
			return false
		}
		return true
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got, err := c.Submit(ctx, assent.Submission{IdempotencyKey: new("k"), Operations: write("a", "k", 1), Completed: true})
	if err != nil || got.ID != holder || got.State != "committed" || !got.Replayed {
		t.Errorf("Submit = %+v, %v; want the holder, committed and replayed", got, err)
	}
}

// A rollback of the submission's own id would succeed even if the lost response was a replay.
func TestRejectedRetryWithKeyIsUnknown(t *testing.T) {
	var lost atomic.Bool
	c := answeredBy(t, func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case strings.HasSuffix(r.URL.Path, "/rollback"):
			t.Error("the client rolled back its own id")
		case r.URL.Path != "/v1/transactions":
			return false
		case lost.Swap(true):
			turnAway(w, http.StatusBadRequest, assent.ReasonUnknownService)
		default:
			w.WriteHeader(http.StatusGatewayTimeout)
		}
		return true
	})
	_, err := c.Submit(t.Context(), assent.Submission{IdempotencyKey: new("k"), Operations: write("a", "k", 1)})
	if !errors.As(err, new(*assent.UnknownOutcomeError)) || rejectionReason(err) != "" || !strings.Contains(err.Error(), "same idempotency key") {
		t.Errorf("error = %v, want an unknown outcome that advises a repeat", err)
	}
}

// A lookup has no effect, so an attempt without a response casts no doubt on a later rejection.
func TestOutcomeReportsAKeyInUseAfterALostResponse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		c := answeredBy(t, func(w http.ResponseWriter, _ *http.Request) bool {
			if attempts.Add(1) == 1 {
				w.WriteHeader(http.StatusGatewayTimeout)
			} else {
				w.WriteHeader(http.StatusConflict)
				fmt.Fprint(w, `{"details":[{"reason":"IDEMPOTENCY_KEY_IN_USE"}]}`)
			}
			return true
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := c.Outcome(ctx, "order/1"); rejectionReason(err) != assent.ReasonIdempotencyKeyInUse {
			t.Errorf("got %v, want the rejection", err)
		}
	})
}
