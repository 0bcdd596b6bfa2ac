package assent

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// KeyState is the result of all known transactions with an idempotency key.
type KeyState string

// The states of an idempotency key. A later coordinator may add others.
const (
	KeyCommitted KeyState = "committed"
	KeyAborted   KeyState = "aborted"   // every known attempt has aborted, and the key is free
	KeyHazard    KeyState = "hazard"    // only part of the work may have taken effect, so an operator must look
	KeyNoRecord  KeyState = "no_record" // keys expire, so the work may still have committed before KnownSince
)

// KeyOutcome is what became of an idempotency key.
type KeyOutcome struct {
	State KeyState `json:"state"`
	// Transaction has committed or has the hazard, or else is the latest attempt. It is nil with KeyNoRecord.
	Transaction *Transaction `json:"transaction,omitempty"`
	// KnownSince is how far back the coordinator knows keys.
	KnownSince time.Time `json:"known_since"`
}

// Outcome reports what became of one of the caller's idempotency keys, and changes nothing. While a transaction with
// the key is open, it waits. Shortly before the context's deadline it gives up with an *Error that has the reason
// IDEMPOTENCY_KEY_IN_USE.
func (c *Client) Outcome(ctx context.Context, key string) (*KeyOutcome, error) {
	if err := checkKey(&key); err != nil {
		return nil, err
	}
	home := c.clock.newIDAt(keyDigits(key))
	path := "/v1/transactions:outcome?idempotency_key=" + url.QueryEscape(key)
	outcome := new(KeyOutcome)
	if err := c.callAdding(ctx, noNewWork, home, &key, http.MethodGet, path, nil, outcome); err != nil {
		return nil, err
	}
	if outcome.State == "" {
		return nil, errUnexpectedResponse
	}
	return outcome, nil
}
