package client

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

func TestChargeThatLandsAfterTheAbortIsRefunded(t *testing.T) {
	t.Parallel()
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "pay.db")+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var landed atomic.Bool
	attempts, refunds := make(chan string, 1), make(chan string, 1)
	note := func(to chan string, text string) {
		select {
		case to <- text:
		default:
		}
	}
	p, err := participant.New(t.Context(), participant.Config{
		Service: "pay", DB: db, Dialect: participant.SQLite(),
		ExternalActions: map[string]participant.ExternalAction{"charge": {
			Do: func(_ context.Context, call participant.ExternalCall) (json.RawMessage, error) {
				if !landed.Load() {
					note(attempts, call.Key)
					return nil, errors.New("the provider did not respond in time")
				}
				return json.RawMessage(`"ch_1"`), nil
			},
			Undo: func(_ context.Context, call participant.ExternalCall, result json.RawMessage) error {
				note(refunds, call.DoKey+" "+string(call.Payload)+" "+string(result))
				return nil
			},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	url, server := coordinator(t), httptest.NewServer(p.Handler())
	defer server.Close()
	if err := p.Register(t.Context(), url, server.URL); err != nil {
		t.Fatal(err)
	}

	_, err = client(t, url, nil).Submit(t.Context(), assent.Submission{
		Timeout: time.Minute, Operations: []assent.Operation{{Service: "pay", Action: "charge", Payload: 30, Attempts: 2}},
	})
	if aborted, ok := errors.AsType[*assent.AbortedError](err); !ok || aborted.Reason != assent.ReasonActionFailed {
		t.Fatalf("got %v, want ACTION_FAILED", err)
	}
	want := <-attempts + ` 30 "ch_1"`
	landed.Store(true)
	select {
	case got := <-refunds:
		if got != want {
			t.Errorf("refund = %s, want %s", got, want)
		}
	case <-time.After(2 * time.Minute):
		t.Fatal("the charge was not refunded")
	}
}
