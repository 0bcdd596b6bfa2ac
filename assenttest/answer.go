package assenttest

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/assent-tx/assent/participant"
)

// Answer is what a Service or an Action does with an operation, whenever that is
// executed. The result is anything that encoding/json takes. Errors mean what they do in a
// service that is made with the SDK: participant.No and participant.Conflict refuse,
// participant.ReadOnly says that there is nothing to commit, and after any other error the
// coordinator asks again, until the transaction's timeout.
//
// As an answer to commit, rollback and status it is asked once for each call, without a
// payload. There a refusal says that the opposite was done, which makes a hazard.
type Answer func(ctx context.Context, payload json.RawMessage) (result any, err error)

// Yes does every operation, with that result. It is what a Service begins with, with no result.
func Yes(result any) Answer {
	return func(context.Context, json.RawMessage) (any, error) { return result, nil }
}

// No refuses every operation.
func No(reason string) Answer {
	return func(context.Context, json.RawMessage) (any, error) { return nil, participant.No(reason) }
}

// ReadOnly has that result for every operation, and nothing to commit.
func ReadOnly(result any) Answer {
	return func(context.Context, json.RawMessage) (any, error) { return result, participant.ReadOnly }
}

// Slow answers later.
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

// Silent is an Answer that never comes.
func Silent(ctx context.Context, _ json.RawMessage) (any, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// Broken is an Answer that breaks off: the connection ends instead.
func Broken(context.Context, json.RawMessage) (any, error) { panic(http.ErrAbortHandler) }

// refused reports whether an error is a no, and whether the same work may succeed later.
func refused(err error) (retryable, ok bool) {
	var no interface{ Refused() bool }
	if !errors.As(err, &no) {
		return false, false
	}
	return no.Refused(), true
}
