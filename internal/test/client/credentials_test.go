package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// answeredBy returns a client whose transaction requests go to the given handler. If that
// returns false, the response is dropped.
func answeredBy(t *testing.T, answer func(w http.ResponseWriter, r *http.Request) bool) *assent.Client {
	return client(t, "http://127.0.0.1:1", roundTripper(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		if strings.HasPrefix(r.URL.Path, "/v1/transactions") && !answer(w, r) {
			return nil, errBroken
		}
		return w.Result(), nil
	}))
}

func turnAway(w http.ResponseWriter, status int, reason string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"details":[{"reason":%q,"metadata":{"hint":"do this"}}]}`, reason)
}

func TestAuthFailureAfterLostResponseIsUnknown(t *testing.T) {
	for status, reason := range map[int]string{401: assent.ReasonUnauthenticated, 403: assent.ReasonPermissionDenied} {
		for _, lost := range []bool{false, true} {
			attempts := 0
			_, err := answeredBy(t, func(w http.ResponseWriter, _ *http.Request) bool {
				attempts++
				turnAway(w, status, reason)
				return !lost || attempts > 1
			}).Submit(t.Context(), assent.Submission{})
			if errors.As(err, new(*assent.UnknownOutcomeError)) != lost || errors.As(err, new(*assent.Error)) == lost || !strings.Contains(err.Error(), "do this") || !lost && attempts != 1 {
				t.Errorf("%s, response lost %v: %v after %d attempts", reason, lost, err, attempts)
			}
		}
	}
}

// The coordinator may still call the check and commit without the client.
func TestRejectedCommitWithCheckIsUnknown(t *testing.T) {
	err := answeredBy(t, func(w http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, ":begin") {
			_, _ = io.Copy(w, r.Body) // echoes the id
		} else {
			turnAway(w, 401, assent.ReasonUnauthenticated)
		}
		return true
	}).Run(t.Context(), func(context.Context, *assent.Tx) error { return nil }, assent.WithCheck("shop", "ordered", nil))
	if !errors.As(err, new(*assent.UnknownOutcomeError)) || errors.As(err, new(*assent.Error)) {
		t.Errorf("%T: %[1]v", err)
	}
}

func TestRateLimitIsWaitedOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		id, free, attempts := assent.NewID(), time.Now().Add(time.Minute), 0
		_, err := answeredBy(t, func(w http.ResponseWriter, _ *http.Request) bool {
			if attempts++; time.Now().Before(free) {
				w.Header().Set("Retry-After", "60")
				turnAway(w, 429, "RATE_LIMITED")
			} else {
				fmt.Fprintf(w, `{"id":%q,"state":"committed"}`, id)
			}
			return true
		}).Submit(t.Context(), assent.Submission{ID: id})
		if err != nil || attempts != 2 {
			t.Errorf("%v after %d attempts", err, attempts)
		}
	})
}
