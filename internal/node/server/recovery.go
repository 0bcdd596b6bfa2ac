package server

import (
	"context"
	"net/http"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type recoveryCoordinator interface {
	Recovery(ctx context.Context, q wire.RecoveryQuery) (wire.RecoveryPage, error)
	FinishOrphans(ctx context.Context, q wire.FinishRequest) (wire.RecoveryEntry, error)
}

var recoveryMethods = []method{
	{
		name: "ListRecovery", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/recovery", query: []string{"page_token"},
		serve: bind(pageTokenOfURL, recoveryPageToken, (*Server).listRecovery, recoveryJSON, recoveryProto),
	},
	{
		name: "FinishOrphans", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/finish",
		serve: bind(requiredBody, finishOrphansBody, (*Server).finishOrphans, recoveryEntryJSON, recoveryEntryProto),
	},
}

func recoveryPageToken(m *assentv1.ListRecoveryRequest) (string, error) { return m.GetPageToken(), nil }

func (s *Server) listRecovery(ctx context.Context, _ params, pageToken string) (wire.RecoveryPage, error) {
	return s.coordinator.Recovery(ctx, wire.RecoveryQuery{PageToken: pageToken})
}

func (g *guard) Recovery(ctx context.Context, q wire.RecoveryQuery) (wire.RecoveryPage, error) {
	c, err := g.allow(ctx, "ListRecovery")
	if err != nil {
		return wire.RecoveryPage{}, err
	}
	page, err := g.next.Recovery(c.all(ctx), q)
	page.Entries = each(page.Entries, c.redactedEntry)
	return page, err
}

func finishOrphansBody(m *assentv1.FinishOrphansRequest) (*rest.FinishOrphansBody, error) {
	return &rest.FinishOrphansBody{Outcome: m.GetOutcome(), Kept: m.GetKept(), Reason: m.GetReason()}, nil
}

func (s *Server) finishOrphans(ctx context.Context, p params, b *rest.FinishOrphansBody) (wire.RecoveryEntry, error) {
	outcome := wire.RecoveryAction(b.Outcome)
	if outcome != wire.ActionCommit && outcome != wire.ActionCancel {
		return wire.RecoveryEntry{}, reason.New(reason.InvalidField, "use commit or cancel", "unknown outcome %.40q", b.Outcome).About("outcome")
	}
	if err := s.limits.checkReason(b.Reason); err != nil {
		return wire.RecoveryEntry{}, err
	}
	return s.coordinator.FinishOrphans(ctx, wire.FinishRequest{ID: p.id, Commit: outcome == wire.ActionCommit, Kept: b.Kept, Reason: b.Reason})
}

func (g *guard) FinishOrphans(ctx context.Context, q wire.FinishRequest) (wire.RecoveryEntry, error) {
	c, err := g.allow(ctx, "FinishOrphans")
	if err != nil {
		return wire.RecoveryEntry{}, err
	}
	e, err := g.next.FinishOrphans(c.all(ctx), q)
	g.audit.action(c, q.ID, q.Reason, err)
	return c.redactedEntry(e), err
}

func (c *caller) redactedEntry(e wire.RecoveryEntry) wire.RecoveryEntry {
	e.Transaction = c.redacted(e.Transaction)
	return e
}

func recoveryJSON(p *wire.RecoveryPage) *rest.RecoveryList {
	out := &rest.RecoveryList{Entries: make([]rest.RecoveryEntry, len(p.Entries)), NextPageToken: p.NextPageToken, Notes: p.Notes}
	for i := range p.Entries {
		out.Entries[i] = *recoveryEntryJSON(&p.Entries[i])
	}
	return out
}

func recoveryEntryJSON(e *wire.RecoveryEntry) *rest.RecoveryEntry {
	a := &e.Advice
	out := &rest.RecoveryEntry{
		Transaction: oneTransactionJSON(&e.Transaction), Action: string(a.Action), Advice: a.Text, Commands: a.Commands,
		Unresolved: e.Unresolved, Unfinished: a.Unfinished,
	}
	for _, r := range e.Records {
		out.Records = append(out.Records, rest.DatabaseRecord{Service: r.Service, Branch: r.Branch, State: string(r.State), Listed: r.Listed})
	}
	return out
}

func recoveryProto(p *wire.RecoveryPage) *assentv1.ListRecoveryResponse {
	out := &assentv1.ListRecoveryResponse{NextPageToken: p.NextPageToken, Notes: p.Notes}
	for i := range p.Entries {
		out.Entries = append(out.Entries, recoveryEntryProto(&p.Entries[i]))
	}
	return out
}

func recoveryEntryProto(e *wire.RecoveryEntry) *assentv1.RecoveryEntry {
	a := &e.Advice
	out := &assentv1.RecoveryEntry{
		Transaction: transactionProto(&e.Transaction), Action: string(a.Action), Advice: a.Text, Commands: a.Commands,
		Unresolved: e.Unresolved, Unfinished: a.Unfinished,
	}
	for _, r := range e.Records {
		out.Records = append(out.Records,
			&assentv1.DatabaseRecord{Service: r.Service, Branch: r.Branch, State: string(r.State), Listed: r.Listed})
	}
	return out
}
