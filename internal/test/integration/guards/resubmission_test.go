//go:build integration

package guards

import (
	"errors"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// rejectsResubmission submits two ids that are older than the coordinator. An earlier one has issued the mark of the first.
func (e *engine) rejectsResubmission(t *testing.T) {
	before := uint64(time.Now().Add(-time.Second).UnixMilli())
	stored, fresh := txnid.New(before, [10]byte{9: 1}).String(), txnid.New(before, [10]byte{9: 2}).String()
	s := &site{Coordinator: assenttest.Start(t), t: t, shop: e.withAgent(t, "shop")}
	s.register("shop", s.shop.agent)
	s.register("bank", e.withAgent(t, "bank").agent)
	testkit.NoError(t, s.shop.mark(t.Context(), &participant.Call{Transaction: stored, Token: token}))
	submit := func(id string) error {
		tx, err := s.shop.agentDB.BeginTx(t.Context(), nil)
		testkit.NoError(t, err)
		refused := assent.Operation{Service: "bank", Payload: map[string]any{"op": "deny", "id": id}}
		_, err = s.Client.Commit(t.Context(), assent.Local("shop", tx), assent.Submission{ID: id, Operations: []assent.Operation{refused}})
		return err
	}
	if err := submit(fresh); !errors.As(err, new(*assent.AbortedError)) {
		t.Errorf("an id without a mark: %v; want it to begin, and be refused", err)
	}
	err := submit(stored)
	if rejected, ok := errors.AsType[*assent.Error](err); !ok || rejected.Reason != assent.ReasonAlreadyCommitted {
		t.Errorf("the id of a stored order: %v; want ALREADY_COMMITTED", err)
	}
}
