//go:build integration

package cluster_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Forwarding preserves a request with actions, so resubmitting it through any node is
// recognized as a retry.
func TestActionsAreForwarded(t *testing.T) {
	hotel := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"room":12}`) }))
	t.Cleanup(hotel.Close)
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	spec := wire.ServiceSpec{Name: "hotel", Actions: []wire.Action{{Name: "book", DoURL: hotel.URL, UndoURL: hotel.URL}}}
	w.await("actions are registered", func() bool {
		v, err := w.other(w.leader(0)).PutService(t.Context(), spec)
		return err == nil && len(v.Actions) == 1
	})
	for shard := range uint32(2) {
		s := wire.Submission{ID: driver.NewID().WithHome(shard, 2).String(), Timeout: time.Hour, Operations: []wire.Operation{
			{Service: "hotel", Action: "book", Payload: []byte("1"), After: []uint32{}, Locks: []wire.DeclaredLock{{Key: "room"}}},
			{Service: "hotel", Action: "book", Payload: []byte("2"), After: []uint32{0}, AfterCommit: true, Delay: time.Hour},
		}}
		for i, m := range w.members {
			var got wire.Transaction
			var err error
			w.await("the shard supports actions", func() bool {
				got, err = repeated(t, func(ctx context.Context) (wire.Transaction, error) { return m.Submit(ctx, s) })
				return code(err) != reason.UpgradePending
			})
			if err != nil || i > 0 && !got.Replayed || got.Branches[0].State != "done" || got.Branches[1].When != "after_commit" {
				t.Fatalf("at %s: %+v, %v", m.name, got, err)
			}
		}
	}
	spec.Actions[0].Name = "other"
	for _, m := range w.members {
		if v, err := repeated(t, func(ctx context.Context) (wire.Service, error) { return m.Service(ctx, "hotel") }); err != nil || v.Health.Outbox != 2 {
			t.Errorf("at %s: %+v, %v", m.name, v, err)
		}
		if _, err := repeated(t, func(ctx context.Context) (wire.Service, error) { return m.PutService(ctx, spec) }); code(err) != reason.StillNeeded {
			t.Errorf("at %s: %v", m.name, err)
		}
	}
}
