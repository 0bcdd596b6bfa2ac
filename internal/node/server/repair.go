package server

import (
	"cmp"
	"context"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func repairBody(m *assentv1.RepairReservationRequest) (*rest.RepairBody, error) {
	return &rest.RepairBody{Discard: m.GetDiscard(), Reason: m.GetReason(), AuditOnly: m.GetAuditOnly()}, nil
}

func (s *Server) repairReservation(ctx context.Context, p params, b *rest.RepairBody) (wire.Repaired, error) {
	q := wire.Repair{ID: p.id, Branch: p.branch, Discard: b.Discard, Reason: b.Reason, AuditOnly: b.AuditOnly}
	if err := s.limits.checkRepair(q); err != nil {
		return wire.Repaired{}, err
	}
	return s.coordinator.RepairReservation(ctx, q)
}

func (a consoleAPI) RepairReservation(ctx context.Context, q wire.Repair) (wire.Repaired, error) {
	if err := cmp.Or(checkID(q.ID), a.s.limits.checkRepair(q)); err != nil {
		return wire.Repaired{}, err
	}
	return a.guard.RepairReservation(ctx, q)
}

// checkRepair requires a reason only for a discard.
func (l *Limits) checkRepair(q wire.Repair) error {
	if !q.Discard && q.Reason == "" {
		return checkBranch(q.Branch)
	}
	return cmp.Or(checkBranch(q.Branch), l.checkReason(q.Reason))
}

func (g *guard) RepairReservation(ctx context.Context, q wire.Repair) (wire.Repaired, error) {
	c, err := g.allow(ctx, "RepairReservation")
	if err != nil {
		return wire.Repaired{}, err
	}
	r, err := g.next.RepairReservation(c.all(ctx), q)
	g.audit.action(c, q.ID+"/"+q.Branch, q.Reason, err)
	if !c.seesData(&r.Transaction) {
		r.Error = wire.Redact(r.Error)
	}
	r.Transaction, err = g.redact(c, r.Transaction, err)
	return r, err
}

func repairedJSON(r *wire.Repaired) *rest.Repaired {
	return &rest.Repaired{Transaction: oneTransactionJSON(&r.Transaction), Result: string(r.Result), Error: r.Error}
}

func repairedProto(r *wire.Repaired) *assentv1.RepairReservationResponse {
	return &assentv1.RepairReservationResponse{
		Transaction: transactionProto(&r.Transaction), Result: string(r.Result), Error: utf8Only(r.Error),
	}
}
