package driver_test

import (
	"errors"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A retry is recognized if its payload differs only in JSON escapes. Different text is a
// conflict.
func TestRetryWithDifferentJSONEscapesIsRecognized(t *testing.T) {
	s := start(t, nil)
	f := newFake(t, "f")
	f.answer = func(phase string) (int, string) { return 200, testkit.Agree(phase) }
	s.register(f, nil)
	submit := func(id, payload string) (wire.Transaction, error) {
		return s.driver.Submit(t.Context(), wire.Submission{ID: id, Wait: wire.WaitCompleted, Operations: []wire.Operation{{Service: "f", Payload: []byte(payload)}}})
	}
	for _, c := range []struct{ first, again string }{
		{`"a<b"`, `"a\u003cb"`},
		{`"a\u003cb"`, `"a<b"`},
		{`"é\n/\u0001"`, `"\u00e9\u000a\/\u0001"`},   // older CLIs wrote the first form for the second
		{`"Q&A\u2028\u2029"`, "\"Q&A\u2028\u2029\""}, // Go 1.26 wrote the first form, and Go 1.27 the second
		{`"caf\ufffd&\u2028"`, "\"caf\ufffd&\u2028\""},
		{`"caf\ufffd\u0026"`, "\"caf\ufffd&\""},
		{"\"\ufffd&\\u2028\"", "\"\ufffd&\u2028\""},
		{`{"a<":["\\u003c","\u2028&"]}`, `{"a\u003c":["\\u003c","\u2028\u0026"]}`},
	} {
		id := driver.NewID().String()
		if _, err := submit(id, c.first); err != nil {
			t.Fatal(err)
		}
		if r, err := submit(id, c.again); err != nil || !r.Replayed {
			t.Errorf("%s after %s: %+v, %v", c.again, c.first, r, err)
		}
		var refused *reason.Error
		if _, err := submit(id, `"a\\u003cb"`); !errors.As(err, &refused) || refused.Code != reason.IDConflict {
			t.Errorf("other text after %s: %v", c.first, err)
		}
		if _, err := submit(id, `"`); !errors.As(err, &refused) || refused.Code != reason.IDConflict {
			t.Errorf("no JSON after %s: %v", c.first, err)
		}
	}
}

// Trailing whitespace does not make a key a different lock.
func TestTrailingWhitespaceLocksTheSameKey(t *testing.T) {
	s := start(t, nil)
	f := newFake(t, "f")
	s.register(f, nil)
	open := s.begin(wire.BeginRequest{})
	if _, err := s.driver.Enlist(t.Context(), open.ID, wire.Step{Number: 1, Locks: []wire.ServiceLock{{Service: "f", DeclaredLock: wire.DeclaredLock{Key: "accounts/1 "}}}}); err != nil {
		t.Fatal(err)
	}
	one := func(key string, timeout time.Duration) wire.Submission {
		return wire.Submission{Timeout: timeout, Wait: wire.WaitCompleted, Operations: []wire.Operation{{Service: "f", Payload: []byte("1"), Locks: []wire.DeclaredLock{{Key: key}}}}}
	}
	for _, key := range []string{"accounts/1", "accounts/1 ", "accounts/1\u00a0", "accounts\u200b/1"} {
		late, err := s.driver.Submit(t.Context(), one(key, 50*time.Millisecond))
		if err != nil || late.State != "aborted" {
			t.Errorf("%q while the key is held: %+v, %v; want aborted", key, late, err)
		}
	}
	if _, err := s.driver.Rollback(t.Context(), open.ID); err != nil {
		t.Error(err)
	}
	if r, err := s.driver.Submit(t.Context(), one("accounts/1", 0)); err != nil || r.State != "committed" {
		t.Errorf("after it: %+v, %v", r, err)
	}
}
