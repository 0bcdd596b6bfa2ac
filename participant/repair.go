package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"net/http"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/serve"
)

// Repair ends the reservation of c's branch, with end in place of Reservations.End, and returns the result.
func (a *agentSDK) Repair(ctx context.Context, c *Call, request outcome.Repair, end agentlink.End) (string, error) {
	// As a status call it waits for the branch's turn, and cancels no prepare.
	return carryChecked(ctx, a.p, c, func(ctx context.Context) (string, error) {
		defer a.Forget.Reopen(c.home(), c.Transaction)
		return a.Backend.Repair(ctx, c.as(request.Decision), request, end)
	})
}

// ReadReservation calls read with the record of c's branch, if that is a reservation. It may call it again after a failure.
func (a *agentSDK) ReadReservation(ctx context.Context, c *Call, read func(*sql.Tx, json.RawMessage) error) error {
	return a.Backend.ReadReservation(ctx, c.as(outcome.Status), read)
}

func (h *binding) serveRepair(ctx context.Context, w http.ResponseWriter, c *Call, r agentlink.Repairer[Call]) {
	if d := c.repair.Decision; d != outcome.Commit && d != outcome.Rollback {
		serve.Fail(w, http.StatusBadRequest, "repair.decision: neither commit nor rollback")
		return
	}
	result, err := r.Repair(ctx, c, *c.repair)
	if err != nil {
		h.writeError(w, "repair", c, err)
		return
	}
	serve.Reply(w, http.StatusOK, struct {
		Repair string `json:"repair"`
	}{result})
}
