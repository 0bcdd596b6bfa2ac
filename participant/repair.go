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

// Repair ends the reservation of c's branch and returns the result. It calls end instead of Reservations.End.
func (a *agentSDK) Repair(ctx context.Context, c *Call, request outcome.Repair, end agentlink.End) (string, error) {
	// A repair arrives as a status call, so it waits for the branch's turn and does not cancel a running prepare.
	return carryChecked(ctx, a.p, c, func(ctx context.Context) (string, error) {
		defer a.Forget.Reopen(c.home(), c.Transaction)
		return a.Backend.Repair(ctx, c.as(request.Decision), request, end)
	})
}

// ReadReservation calls read with the record of c's branch, if the branch is a reservation. After a failure, read may
// be called again.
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
