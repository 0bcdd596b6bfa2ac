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

type auditCoordinator interface {
	Audit(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error)
}

var auditMethods = []method{
	{
		name: "ListAuditEntries", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/audit",
		query: []string{"page_size", "page_token"},
		serve: bind(auditQueryOfURL, auditQueryOfMessage, (*Server).listAuditEntries, auditJSON, auditProto),
	},
}

func auditQueryOfURL(r *request) (wire.AuditQuery, error) {
	size, err := r.pageSize()
	return wire.AuditQuery{PageSize: size, PageToken: r.query.Get("page_token")}, err
}

func auditQueryOfMessage(m *assentv1.ListAuditEntriesRequest) (wire.AuditQuery, error) {
	return wire.AuditQuery{PageSize: int(m.GetPageSize()), PageToken: m.GetPageToken()}, nil
}

func (s *Server) listAuditEntries(ctx context.Context, _ params, q wire.AuditQuery) (wire.AuditPage, error) {
	if err := s.limits.checkPageSize(q.PageSize); err != nil {
		return wire.AuditPage{}, err
	}
	if _, err := q.After(); err != nil {
		return wire.AuditPage{}, reason.InField(err, "page_token")
	}
	return s.coordinator.Audit(ctx, q)
}

func (g *guard) Audit(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error) {
	c, err := g.allow(ctx, "ListAuditEntries")
	if err != nil {
		return wire.AuditPage{}, err
	}
	return g.next.Audit(c.all(ctx), q)
}

func auditJSON(page *wire.AuditPage) *rest.AuditList {
	out := &rest.AuditList{Entries: make([]rest.AuditEntry, len(page.Entries)), NextPageToken: page.NextPageToken}
	for i, e := range page.Entries {
		out.Entries[i] = rest.AuditEntry{
			At: rest.TimeOf(e.At), Action: e.Action, Subject: e.Subject, Detail: e.Detail, By: e.By, Reason: e.Reason,
			Count: uint32(e.Count),
		}
		for _, c := range e.Changes {
			out.Entries[i].Changes = append(out.Entries[i].Changes, rest.AuditChange(c))
		}
	}
	return out
}

func auditProto(page *wire.AuditPage) *assentv1.ListAuditEntriesResponse {
	out := &assentv1.ListAuditEntriesResponse{NextPageToken: page.NextPageToken}
	for _, e := range page.Entries {
		entry := &assentv1.AuditEntry{
			At: timestamp(e.At), Action: e.Action, Subject: e.Subject, Detail: e.Detail, By: e.By, Reason: e.Reason, Count: uint32(e.Count),
		}
		for _, c := range e.Changes {
			entry.Changes = append(entry.Changes, &assentv1.AuditChange{Subject: c.Subject, Detail: c.Detail})
		}
		out.Entries = append(out.Entries, entry)
	}
	return out
}
