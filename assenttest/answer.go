package assenttest

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/assent-tx/assent/participant"
)

// Answer defines how a Service or an Action responds each time it executes an operation. The result may be
// any value that encoding/json can marshal. Errors have the same meaning as in package participant:
// participant.No, NoWithCode and Conflict refuse, and participant.ReadOnly means that there is nothing to
// commit. After any other error the coordinator retries until the transaction times out.
//
// For commit, rollback and status, the Answer is called once per call, without a payload. Refusing a commit
// or rollback reports the opposite outcome, which creates a hazard.
type Answer func(ctx context.Context, payload json.RawMessage) (result any, err error)

// Yes accepts every operation and returns result. A new Service answers with Yes(nil).
func Yes(result any) Answer {
	return func(context.Context, json.RawMessage) (any, error) { return result, nil }
}

// No refuses every operation.
func No(reason string) Answer {
	return func(context.Context, json.RawMessage) (any, error) { return nil, participant.No(reason) }
}

// ReadOnly returns result for every operation, with nothing to commit.
func ReadOnly(result any) Answer {
	return func(context.Context, json.RawMessage) (any, error) { return result, participant.ReadOnly }
}

// Slow delays an answer by the given duration.
func Slow(by time.Duration, answer Answer) Answer {
	return func(ctx context.Context, payload json.RawMessage) (any, error) {
		select {
		case <-time.After(by):
			return answer(ctx, payload)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Silent is an Answer that never responds.
func Silent(ctx context.Context, _ json.RawMessage) (any, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// Broken is an Answer that drops the connection instead of responding.
func Broken(context.Context, json.RawMessage) (any, error) { panic(http.ErrAbortHandler) }

// refused reports whether the same work may succeed later, and whether err is a refusal at all.
func refused(err error) (retryable, ok bool) {
	var no interface{ Refused() bool }
	if !errors.As(err, &no) {
		return false, false
	}
	return no.Refused(), true
}
