package assenttest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/participant"
)

// localWork is a transaction that only records how it has ended.
type localWork struct {
	commitErr error
	ended     string
}

func (w *localWork) tx() assent.LocalTx {
	return assent.LocalTx{
		Service: "shop-db",
		Exec:    func(context.Context, string) error { return nil },
		Commit: func(context.Context) error {
			w.ended = "committed"
			return w.commitErr
		},
		Rollback: func(context.Context) error {
			w.ended = "rolled back"
			return nil
		},
	}
}

func debit(key string, amount int) assent.Submission {
	return assent.Submission{IdempotencyKey: &key, Operations: []assent.Operation{{Service: "bank", Payload: amount}}}
}

func wantKeyState(t *testing.T, r *assenttest.Recorder, key string, want assent.KeyState) {
	t.Helper()
	if got, err := r.Client.Outcome(t.Context(), key); err != nil || got.State != want {
		t.Errorf("the outcome of %s is %+v, %v; want %s", key, got, err, want)
	}
}

func TestRecorderListsACommitOnce(t *testing.T) {
	r := assenttest.NewRecorder(t)
	r.Answer("bank", assenttest.Yes("receipt"))
	wantKeyState(t, r, "order/1", assent.KeyNoRecord)

	var first, second localWork
	local, results := first.tx(), ""
	local.BeforeCommit = func(_ context.Context, prepared *assent.Transaction) error {
		results = fmt.Sprintf("%s", prepared.Branches[0].RawResults)
		return nil
	}
	_, err := r.Client.Commit(t.Context(), local, debit("order/1", 30))
	if err != nil || first.ended != "committed" || results != `["receipt"]` {
		t.Errorf("the order is %s with the results %s: %v", first.ended, results, err)
	}
	_, err = r.Client.Commit(t.Context(), second.tx(), debit("order/1", 30))
	if !errors.As(err, new(*assent.ReplayedError)) || second.ended != "rolled back" {
		t.Errorf("its duplicate is %s: %v", second.ended, err)
	}
	_, err = r.Client.Submit(t.Context(), debit("order/1", 31))
	if rejected, ok := errors.AsType[*assent.Error](err); !ok || rejected.Reason != assent.ReasonIdempotencyKeyConflict {
		t.Errorf("other work with its key: %v", err)
	}
	wantKeyState(t, r, "order/1", assent.KeyCommitted)
	got := r.Submissions()
	if len(got) != 1 || *got[0].IdempotencyKey != "order/1" || fmt.Sprintf("%s", got[0].Operations[0].Payload) != "30" {
		t.Errorf("the submissions are %+v", got)
	}
}

func TestRecorderAcceptsALocalCommitWithOnlyAKey(t *testing.T) {
	r, keyed := assenttest.NewRecorder(t), assent.Submission{IdempotencyKey: new("order/1")}
	var first, second localWork
	if _, err := r.Client.Commit(t.Context(), first.tx(), keyed); err != nil || first.ended != "committed" {
		t.Errorf("the order is %s: %v", first.ended, err)
	}
	if _, err := r.Client.Commit(t.Context(), second.tx(), keyed); !errors.As(err, new(*assent.ReplayedError)) || second.ended != "rolled back" {
		t.Errorf("its duplicate is %s: %v", second.ended, err)
	}
}

func TestRecorderOmitsWhatDoesNotCommit(t *testing.T) {
	r := assenttest.NewRecorder(t)
	failing := localWork{commitErr: errors.New("serialization failure")}
	if _, err := r.Client.Commit(t.Context(), failing.tx(), debit("order/1", 30)); !errors.Is(err, failing.commitErr) {
		t.Errorf("a failed COMMIT: %v", err)
	}

	r.Answer("bank", func(context.Context, json.RawMessage) (any, error) {
		return nil, participant.NoWithCode("insufficient", "insufficient funds")
	})
	var refused localWork
	_, err := r.Client.Commit(t.Context(), refused.tx(), debit("order/1", 30))
	if abort, ok := errors.AsType[*assent.AbortedError](err); !ok || abort.Code != "insufficient" || refused.ended != "rolled back" {
		t.Errorf("a refused order is %s: %v", refused.ended, err)
	}
	wantKeyState(t, r, "order/1", assent.KeyAborted)

	if err := r.Client.Run(t.Context(), func(context.Context, *assent.Tx) error { return nil }); !errors.As(err, new(*assent.Error)) {
		t.Errorf("an interactive transaction: %v", err)
	}
	if got := r.Submissions(); len(got) != 0 {
		t.Errorf("the submissions are %+v", got)
	}
}
