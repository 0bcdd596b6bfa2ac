package server

import (
	"context"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func checkOrphanBody(m *assentv1.CheckOrphanRequest) (*rest.CheckOrphanBody, error) {
	return &rest.CheckOrphanBody{DecidedBy: m.GetDecidedBy()}, nil
}

func (s *Server) checkOrphan(ctx context.Context, p params, b *rest.CheckOrphanBody) (wire.OrphanCheck, error) {
	if b.DecidedBy != "" {
		if err := wire.CheckServiceName(b.DecidedBy); err != nil {
			return wire.OrphanCheck{}, err
		}
	}
	return s.coordinator.CheckOrphan(ctx, wire.OrphanQuery{ID: p.id, DecidedBy: b.DecidedBy})
}

// CheckOrphan needs the roles of a rollback. Like that of an unknown id, it can only keep an id from committing later, and
// reveal a mark.
func (g *guard) CheckOrphan(ctx context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	c, err := g.allow(ctx, "CheckOrphan")
	if err != nil {
		return wire.OrphanCheck{}, err
	}
	check, err := g.next.CheckOrphan(c.inContext(ctx, wire.Caller{Others: true}), q)
	if check.Service != "" && check.Error != "" && !c.Has(access.Operate) {
		check.Error = wire.Redact(check.Error) // the rest is another service's text
	}
	return check, err
}

func orphanCheckJSON(c *wire.OrphanCheck) *rest.OrphanCheck {
	return &rest.OrphanCheck{Ruling: string(c.Ruling), Explanation: c.Explanation()}
}

func orphanCheckProto(c *wire.OrphanCheck) *assentv1.CheckOrphanResponse {
	return &assentv1.CheckOrphanResponse{Ruling: string(c.Ruling), Explanation: utf8Only(c.Explanation())}
}
