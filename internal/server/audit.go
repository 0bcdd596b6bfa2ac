package server

import (
	"context"
	"strconv"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

func listAuditEntries(s *Server, ctx context.Context, r *request) (any, error) {
	size, err := r.pageSize(&s.limits)
	if err != nil {
		return nil, err
	}
	page, err := s.auditPage(ctx, wire.AuditQuery{PageSize: size, PageToken: r.query.Get("page_token")})
	if err != nil {
		return nil, err
	}
	out := &rest.AuditList{Entries: make([]rest.AuditEntry, len(page.Entries)), NextPageToken: page.NextPageToken}
	for i, e := range page.Entries {
		out.Entries[i] = rest.AuditEntry{At: rest.TimeOf(e.At), Action: e.Action, Subject: e.Subject, Detail: e.Detail, By: e.By, Reason: e.Reason}
	}
	return out, nil
}

func (v *clusterService) ListAuditEntries(ctx context.Context, r *assentv1.ListAuditEntriesRequest) (*assentv1.ListAuditEntriesResponse, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	page, err := v.s.auditPage(ctx, wire.AuditQuery{PageSize: int(r.GetPageSize()), PageToken: r.GetPageToken()})
	if err != nil {
		return nil, err
	}
	out := &assentv1.ListAuditEntriesResponse{NextPageToken: page.NextPageToken}
	for _, e := range page.Entries {
		out.Entries = append(out.Entries, &assentv1.AuditEntry{At: timestamp(e.At), Action: e.Action, Subject: e.Subject, Detail: e.Detail, By: e.By, Reason: e.Reason})
	}
	return out, nil
}

func (s *Server) auditPage(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error) {
	if most := s.limits.MaxPageSize; q.PageSize < 0 || q.PageSize > most {
		return wire.AuditPage{}, reason.InField(reason.New(reason.InvalidField, "1 to "+strconv.Itoa(most), "%d is out of range", q.PageSize), "page_size")
	}
	if _, err := q.Behind(); err != nil {
		return wire.AuditPage{}, reason.InField(err, "page_token")
	}
	return s.coordinator.Audit(ctx, q)
}
