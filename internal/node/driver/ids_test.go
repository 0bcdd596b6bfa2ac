package driver_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A plain retry is safe only if an id or an idempotency key identifies the request.
func TestUnknownOutcomeNamesTheGeneratedID(t *testing.T) {
	s := start(t, nil)
	const plainRetry = "retry the same request"
	shared := reason.New(reason.OutcomeUnknown, plainRetry, "leadership changed")
	shared.RetryAfterMs = 100
	var generated string
	ways := map[string]func(key string, failure error) error{
		"submit": func(key string, failure error) error {
			_, err := s.driver.SubmitWithNewID(t.Context(), wire.Submission{IdempotencyKey: key},
				func(_ context.Context, sent wire.Submission) (wire.Transaction, error) {
					generated = sent.ID
					return wire.Transaction{}, failure
				})
			return err
		},
		"begin": func(key string, failure error) error {
			_, err := s.driver.BeginWithNewID(t.Context(), wire.BeginRequest{IdempotencyKey: key},
				func(_ context.Context, sent wire.BeginRequest) (wire.Transaction, error) {
					generated = sent.ID
					return wire.Transaction{}, failure
				})
			return err
		},
	}
	for name, send := range ways {
		for _, failure := range []error{shared, context.DeadlineExceeded, context.Canceled} {
			got := wire.ReasonOf(send("", failure))
			if got.Code != reason.OutcomeUnknown || got.Details["id"] != generated || got.RetryAfterMs != 0 ||
				!strings.Contains(got.Hint, `"id":"`+generated+`"`) || strings.Contains(got.Hint, plainRetry) {
				t.Errorf("%s without a key, after %v: %+v, want advice to resend it with the id %s", name, failure, *got, generated)
			}
			got = wire.ReasonOf(send("order/1", failure))
			if got.Code != reason.OutcomeUnknown || got.Details["id"] != generated || !strings.HasPrefix(got.Hint, plainRetry+" unchanged") {
				t.Errorf("%s with a key, after %v: %+v, want the id %s, and a plain retry but no lookup", name, failure, *got, generated)
			}
		}
		rejection := reason.New(reason.Overloaded, "retry later", "the queue is full")
		if err := send("", rejection); !errors.Is(err, rejection) || wire.ReasonOf(err).Hint != rejection.Hint {
			t.Errorf("%s: a rejection became %v", name, err)
		}
	}
	if shared.Hint != plainRetry || shared.Details != nil || shared.RetryAfterMs != 100 {
		t.Errorf("an error that requests share was changed: %+v", *shared)
	}
}
