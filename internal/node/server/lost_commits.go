package server

import (
	"context"
	"net/http"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type lostCommitsCoordinator interface {
	VerifyService(ctx context.Context, name string) (wire.LostCommits, error)
	LostCommits(ctx context.Context, q wire.LostCommitsQuery) (wire.LostCommits, error)
	ResolveLostCommits(ctx context.Context, q wire.LostCommitsResolution) (wire.LostCommits, error)
}

var lostCommitsMethods = []method{
	{
		name: "VerifyService", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/services/{name}:verify",
		serve: bind(emptyBody, noFields[*assentv1.VerifyServiceRequest], (*Server).verifyService, lostCommitsJSON, lostCommitsProto),
	},
	{
		name: "ListLostCommits", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/services/{name}/lost-commits",
		query: []string{"page_token"},
		serve: bind(pageTokenOfURL, lostCommitsPageToken, (*Server).listLostCommits, lostCommitsJSON, lostCommitsProto),
	},
	{
		name: "ResolveLostCommits", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/services/{name}:resolve",
		serve: bind(requiredBody, resolveLostCommitsBody, (*Server).resolveLostCommits, lostCommitsJSON, lostCommitsProto),
	},
}

func (s *Server) verifyService(ctx context.Context, p params, _ none) (wire.LostCommits, error) {
	return s.coordinator.VerifyService(ctx, p.service)
}

func (g *guard) VerifyService(ctx context.Context, name string) (wire.LostCommits, error) {
	c, err := g.allow(ctx, "VerifyService", name)
	if err != nil {
		return wire.LostCommits{}, err
	}
	page, err := g.next.VerifyService(c.all(ctx), name)
	g.audit.action(c, name, "", err)
	return c.redactedLostCommits(page), err
}

func lostCommitsPageToken(m *assentv1.ListLostCommitsRequest) (string, error) {
	return m.GetPageToken(), nil
}

func (s *Server) listLostCommits(ctx context.Context, p params, pageToken string) (wire.LostCommits, error) {
	return s.coordinator.LostCommits(ctx, wire.LostCommitsQuery{Service: p.service, PageToken: pageToken})
}

func (g *guard) LostCommits(ctx context.Context, q wire.LostCommitsQuery) (wire.LostCommits, error) {
	c, err := g.allow(ctx, "ListLostCommits", q.Service)
	if err != nil {
		return wire.LostCommits{}, err
	}
	page, err := g.next.LostCommits(c.all(ctx), q)
	return c.redactedLostCommits(page), err
}

func resolveLostCommitsBody(m *assentv1.ResolveLostCommitsRequest) (*rest.ResolveLostCommitsBody, error) {
	return &rest.ResolveLostCommitsBody{Count: m.GetCount(), Reason: m.GetReason()}, nil
}

func (s *Server) resolveLostCommits(ctx context.Context, p params, b *rest.ResolveLostCommitsBody) (wire.LostCommits, error) {
	if err := s.limits.checkReason(b.Reason); err != nil {
		return wire.LostCommits{}, err
	}
	return s.coordinator.ResolveLostCommits(ctx, wire.LostCommitsResolution{Service: p.service, Count: b.Count, Reason: b.Reason})
}

func (g *guard) ResolveLostCommits(ctx context.Context, q wire.LostCommitsResolution) (wire.LostCommits, error) {
	c, err := g.allow(ctx, "ResolveLostCommits", q.Service)
	if err != nil {
		return wire.LostCommits{}, err
	}
	page, err := g.next.ResolveLostCommits(c.all(ctx), q)
	g.audit.action(c, q.Service, q.Reason, err)
	return c.redactedLostCommits(page), err
}

func (c *caller) redactedLostCommits(page wire.LostCommits) wire.LostCommits {
	page.Transactions = each(page.Transactions, c.redacted)
	page.Comparison.Error = c.redactedText(page.Service, page.Comparison.Error)
	return page
}

func lostCommitsJSON(p *wire.LostCommits) *rest.LostCommits {
	c := &p.Comparison
	return &rest.LostCommits{
		Service: p.Service, Count: uint32(p.Count), More: p.More, Transactions: listedJSON(p.Transactions), NextPageToken: p.NextPageToken,
		Running: c.Running, ComparedAt: rest.TimeOf(c.At), Compared: uint32(c.Compared), Prepared: uint32(c.Prepared),
		Unverified: c.Unverified, Error: c.Error,
	}
}

func lostCommitsProto(p *wire.LostCommits) *assentv1.LostCommits {
	c := &p.Comparison
	return &assentv1.LostCommits{
		Service: p.Service, Count: uint32(p.Count), More: p.More, Transactions: listedProto(p.Transactions), NextPageToken: p.NextPageToken,
		Running: c.Running, ComparedAt: timestamp(c.At), Compared: uint32(c.Compared), Prepared: uint32(c.Prepared),
		Unverified: c.Unverified, Error: c.Error,
	}
}
