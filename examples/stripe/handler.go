package main

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
)

const maxBodyBytes = 1 << 20

// handler implements the HTTP contract of an action (docs/guides/sagas.md).
func (a *adapter) handler(token string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /charge", endpoint(token, "/do", a.charge))
	// The undo finds the payment by the idempotency key. The undo cannot rely on the "result" in its request, which is
	// null if the do never responded.
	mux.Handle("POST /refund", endpoint(token, "/undo", func(ctx context.Context, key string, _ []byte) (any, error) {
		return struct{}{}, a.refund(ctx, key)
	}))
	return mux
}

// endpoint returns a handler that checks the request's bearer token, and then runs call.
//
// The coordinator sends the header Idempotency-Key as TRANSACTION/BRANCH/do or TRANSACTION/BRANCH/undo. The handler
// removes suffix ("/do" or "/undo") from the header, and passes the rest to call as key. A do and its undo therefore
// get the same key.
func endpoint(token, suffix string, call func(ctx context.Context, key string, body []byte) (result any, err error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			respond(w, http.StatusUnauthorized, failure{Message: "the bearer token is not ADAPTER_TOKEN"})
			return
		}
		key, found := strings.CutSuffix(r.Header.Get("Idempotency-Key"), suffix)
		if !found || key == "" {
			respond(w, http.StatusBadRequest, failure{Message: "Idempotency-Key must be TRANSACTION/BRANCH" + suffix})
			return
		}
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodyBytes))
		if err != nil {
			respond(w, http.StatusBadRequest, failure{Message: err.Error()})
			return
		}
		result, err := call(r.Context(), key, body)
		var refused refusalError
		var failed *stripeError
		switch {
		case err == nil:
			respond(w, http.StatusOK, result)
		case errors.As(err, &refused):
			respond(w, http.StatusUnprocessableEntity, failure{Refused: true, Message: string(refused)})
		default: // the outcome is unknown, so the coordinator must retry
			if errors.As(err, &failed) && failed.retryAfter != "" {
				w.Header().Set("Retry-After", failed.retryAfter)
			}
			respond(w, http.StatusServiceUnavailable, failure{Message: err.Error()})
		}
	}
}

type failure struct {
	// Refused promises that no attempt with this idempotency key has left a charge, and that no later attempt will.
	Refused bool   `json:"refused,omitempty"`
	Message string `json:"message"`
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(body); err != nil {
		panic(http.ErrAbortHandler) // a broken response makes the coordinator retry
	}
}
