package assent

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"time"
	"unicode/utf8"
)

const (
	maxIdempotencyKeyBytes = 255
	// keyMargin is the time before a deadline in which a request does not wait for its key. An attempt that
	// the deadline cuts off would turn a plain rejection into an unknown outcome.
	keyMargin = time.Second
)

// WithIdempotencyKey lets only one of the caller's transactions with this key commit, for as long as the
// coordinator's history keeps it. The key is 1 to 255 bytes of UTF-8, such as "order/4711".
//
// If such a transaction has committed, Run returns a *ReplayedError instead of calling its function. If one is
// open, Run waits for it. Shortly before the context's deadline it gives up with an *Error that has the reason
// IDEMPOTENCY_KEY_IN_USE and is not permanent.
func WithIdempotencyKey(key string) Option { return func(o *options) { o.key = &key } }

// ReplayedError means that the work is done: another call with the same idempotency key has committed. It is an
// error because the variables that Run's function would have set hold no result, and because Commit has rolled its
// local work back.
type ReplayedError struct {
	Transaction *Transaction // the one that committed
}

// Error implements error.
func (e *ReplayedError) Error() string {
	if e.Transaction.IdempotencyKey == "" {
		return fmt.Sprintf("transaction %s has already committed", e.Transaction.ID)
	}
	return fmt.Sprintf("transaction %s has already committed with the idempotency key %q", e.Transaction.ID, e.Transaction.IdempotencyKey)
}

// checkKey validates an optional key. The coordinator cannot do that alone, because encoding/json would
// replace invalid UTF-8, and so merge different keys.
func checkKey(key *string) error {
	if key == nil || *key != "" && len(*key) <= maxIdempotencyKeyBytes && utf8.ValidString(*key) {
		return nil
	}
	return &Error{
		Status: http.StatusBadRequest, Reason: "INVALID_FIELD", Details: map[string]string{"field": "idempotency_key"},
		Message: fmt.Sprintf("an idempotency key must be 1 to %d bytes of UTF-8", maxIdempotencyKeyBytes),
		Hint:    `name the work, as in "order/4711"`,
	}
}

// keyDigits returns the digits that select the home shard of every transaction with the key.
func keyDigits(key string) string {
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:2])[:3]
}

// keyWait returns how long the coordinator may hold a request with a key, so that it responds before ctx ends.
func keyWait(ctx context.Context) time.Duration {
	end, ok := ctx.Deadline()
	if !ok {
		return responseTimeout
	}
	left := time.Until(end)
	return min(responseTimeout, left-min(left/5, keyMargin))
}

// replays reports whether t is the committed holder of key, which may be nil.
func (t *Transaction) replays(key *string) bool {
	return key != nil && t.IdempotencyKey == *key && t.Replayed && t.Committed()
}

// awaitHolder waits for the participants of a key's committed holder, and returns its latest state. It does not
// repeat the original request, which would run if the holder were forgotten meanwhile.
func (c *Client) awaitHolder(ctx context.Context, t *Transaction, u until) (*Transaction, error) {
	if u == untilSeen {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, seenWithin)
		defer cancel()
	}
	for pause := retries.First; u != untilDecided && t.State != "committed"; pause = retries.Next(pause) {
		sleep(ctx, pause)
		switch now, err := c.Get(ctx, t.ID); {
		case err == nil:
			t, now.Replayed = now, true
		case forgotten(err):
			t.State = "committed"
		case u == untilSeen:
			return t, nil
		case errors.As(err, new(*Error)): // in the chain, it would mean that nothing was changed
			return t, unknown(t.ID, errors.New(err.Error()), t)
		default:
			return t, unknown(t.ID, err, t)
		}
	}
	return t, nil
}
