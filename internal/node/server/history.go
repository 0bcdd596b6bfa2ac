package server

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/search"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

type historyCoordinator interface {
	Search(ctx context.Context, q wire.SearchQuery) (wire.SearchPage, error)
	ExportHistory(ctx context.Context, q wire.ExportQuery) (wire.ExportPage, error)
	HistoryStatus(ctx context.Context) ([]wire.NodeHistory, error)
	AcceptHistoryLoss(ctx context.Context) ([]wire.NodeHistory, error)
}

// A search has no method of its own: it is ListTransactions with one of the searchFilters.
var historyMethods = []method{
	{
		name: "ExportHistory", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/history",
		query: []string{"cursor", "page_size"},
		serve: bind(exportQueryOfURL, exportQueryOfMessage, (*Server).exportHistory, exportJSON, exportProto),
	},
	{
		name: "GetHistoryStatus", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/history/status",
		serve: bind(noBody, noFields[*assentv1.GetHistoryStatusRequest], (*Server).getHistoryStatus, historyStatusJSON, historyStatusProto),
	},
	{
		name: "AcceptHistoryLoss", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/history:accept-loss",
		serve: bind(emptyBody, noFields[*assentv1.AcceptHistoryLossRequest], (*Server).acceptHistoryLoss, historyStatusJSON, historyStatusProto),
	},
}

// searchFilters are the filters that extend a list to the history, as the client wrote them.
type searchFilters struct {
	labels                            []string
	text, key, since, until, idSuffix string
	idempotencyKey                    *string
}

// readings parses the filters that can be ambiguous.
func (f *searchFilters) readings(service string) ([]search.Reading, error) {
	if f.text == "" {
		return search.ParseFilters(f.labels, service, f.key)
	}
	if len(f.labels) > 0 || f.key+f.idSuffix != "" {
		return nil, reason.InField(reason.New(reason.InvalidField, "omit either the text or those filters",
			"a search text cannot be combined with label, key or id_suffix"), "q")
	}
	readings, err := search.Parse(f.text)
	return readings, reason.InField(err, "q")
}

// query parses the other filters, and adds them to those of a list.
func (f *searchFilters) query(list wire.ListQuery, now time.Time) (q wire.SearchQuery, err error) {
	q = wire.SearchQuery{ListQuery: list, IDSuffix: cmp.Or(search.IDSuffix(f.idSuffix), f.idSuffix)}
	if q.IdempotencyKey, err = idempotencyKey(f.idempotencyKey); err != nil {
		return q, err
	}
	if q.Since, err = parseMoment(f.since, "since", now); err != nil {
		return q, err
	}
	q.Until, err = parseMoment(f.until, "until", now)
	return q, err
}

// The range of the times in a search. Ids can hold all of them, and none is the zero time, which means no filter.
var earliestMoment, latestMoment = time.UnixMilli(1).UTC(), time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// parseMoment parses an optional time or age.
func parseMoment(text, field string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := input.Moment(text, now)
	switch {
	case err != nil:
		return t, reason.InField(reason.New(reason.InvalidTime,
			"write a time such as 2026-03-01T14:00:00Z, a date, or an age such as 48h", "%v", err), field)
	case t.Before(earliestMoment):
		return earliestMoment, nil
	case t.After(latestMoment):
		return latestMoment, nil
	}
	return t, nil
}

// checkSearchQuery validates the result of searchFilters.query.
func (l *Limits) checkSearchQuery(q *wire.SearchQuery) error {
	if n := len(q.IDSuffix); n > 0 && (n < wire.MinIDSuffix || n > wire.MaxIDSuffix || strings.Trim(q.IDSuffix, "0123456789abcdef") != "") {
		return reason.InField(reason.New(reason.InvalidField, "specify the end of the id",
			"%.40q is not %d to %d hexadecimal digits", q.IDSuffix, wire.MinIDSuffix, wire.MaxIDSuffix), "id_suffix")
	}
	if !q.Since.IsZero() && !q.Until.IsZero() && !q.Since.Before(q.Until) {
		return reason.InField(reason.New(reason.InvalidTime, "since must be the earlier time, or the greater age", "%s is not after since, %s",
			q.Until.UTC().Format(time.RFC3339), q.Since.UTC().Format(time.RFC3339)), "until")
	}
	return l.checkListQuery(&q.ListQuery)
}

// Search requires the role read, which sees every field that a search can match. So whether a transaction
// matches reveals nothing that redaction hides.
func (g *guard) Search(ctx context.Context, q wire.SearchQuery) (wire.SearchPage, error) {
	c, err := g.allow(ctx, "ListTransactions")
	if err != nil {
		return wire.SearchPage{}, err
	}
	page, err := g.next.Search(c.all(ctx), q)
	page.Transactions = each(page.Transactions, c.redacted)
	return page, err
}

func exportQueryOfURL(r *request) (wire.ExportQuery, error) {
	size, err := r.pageSize()
	return wire.ExportQuery{Cursor: r.query.Get("cursor"), PageSize: size}, err
}

func exportQueryOfMessage(m *assentv1.ExportHistoryRequest) (wire.ExportQuery, error) {
	return wire.ExportQuery{Cursor: m.GetCursor(), PageSize: int(m.GetPageSize())}, nil
}

func (s *Server) exportHistory(ctx context.Context, _ params, q wire.ExportQuery) (wire.ExportPage, error) {
	if err := s.limits.checkPageSize(q.PageSize); err != nil {
		return wire.ExportPage{}, err
	}
	return s.coordinator.ExportHistory(ctx, q)
}

func (g *guard) ExportHistory(ctx context.Context, q wire.ExportQuery) (wire.ExportPage, error) {
	c, err := g.allow(ctx, "ExportHistory")
	if err != nil {
		return wire.ExportPage{}, err
	}
	page, err := g.next.ExportHistory(c.all(ctx), q)
	page.Records = each(page.Records, c.redacted)
	return page, err
}

func exportJSON(p *wire.ExportPage) *rest.HistoryPage {
	return &rest.HistoryPage{
		Transactions: listedJSON(p.Records),
		Cursor:       p.Cursor,
		More:         p.More,
		Skipped:      gapsJSON(p.Skipped),
		History:      coverageJSON(&p.History),
	}
}

func exportProto(p *wire.ExportPage) *assentv1.ExportHistoryResponse {
	return &assentv1.ExportHistoryResponse{
		Transactions: listedProto(p.Records),
		Cursor:       p.Cursor,
		More:         p.More,
		Skipped:      gapsProto(p.Skipped),
		History:      coverageProto(&p.History),
	}
}

func coverageJSON(c *wire.Coverage) *rest.HistoryCoverage {
	if c == nil {
		return nil
	}
	return &rest.HistoryCoverage{CompleteSince: rest.TimeOf(c.CompleteSince), Gaps: gapsJSON(c.Gaps), Off: c.Off}
}

func coverageProto(c *wire.Coverage) *assentv1.HistoryCoverage {
	if c == nil {
		return nil
	}
	return &assentv1.HistoryCoverage{CompleteSince: timestamp(c.CompleteSince), Gaps: gapsProto(c.Gaps), Off: c.Off}
}

func gapsJSON(gaps []wire.Gap) (out []rest.HistoryGap) {
	for _, g := range gaps {
		out = append(out, rest.HistoryGap{
			Shard: g.Shard, First: g.First, Last: g.Last, Records: g.Records, From: rest.TimeOf(g.From),
			Until: rest.TimeOf(g.Until), Refilling: g.Refilling, Expired: g.Expired,
		})
	}
	return out
}

func gapsProto(gaps []wire.Gap) (out []*assentv1.HistoryGap) {
	for _, g := range gaps {
		out = append(out, &assentv1.HistoryGap{
			Shard: g.Shard, First: g.First, Last: g.Last, Records: g.Records, From: timestamp(g.From),
			Until: timestamp(g.Until), Refilling: g.Refilling, Expired: g.Expired,
		})
	}
	return out
}

func (s *Server) getHistoryStatus(ctx context.Context, _ params, _ none) ([]wire.NodeHistory, error) {
	return s.coordinator.HistoryStatus(ctx)
}

func (g *guard) HistoryStatus(ctx context.Context) ([]wire.NodeHistory, error) {
	c, err := g.allow(ctx, "GetHistoryStatus")
	if err != nil {
		return nil, err
	}
	return g.next.HistoryStatus(c.all(ctx))
}

func (s *Server) acceptHistoryLoss(ctx context.Context, _ params, _ none) ([]wire.NodeHistory, error) {
	return s.coordinator.AcceptHistoryLoss(ctx)
}

func (g *guard) AcceptHistoryLoss(ctx context.Context) ([]wire.NodeHistory, error) {
	return operate(ctx, g, "AcceptHistoryLoss", "", g.next.AcceptHistoryLoss)
}

// archiveOf returns the name of the state of a node's archive, and the archive, which is never nil.
func archiveOf(n *wire.NodeHistory) (state string, _ *wire.Archive) {
	switch a := n.Archive; {
	case !n.Responded:
		return "unreachable", &wire.Archive{}
	case a == nil:
		return "unsupported", &wire.Archive{}
	case a.Off:
		return "off", a
	case a.Failure != "":
		return "failed", a
	}
	return "ok", n.Archive
}

func historyStatusJSON(nodes *[]wire.NodeHistory) *rest.HistoryStatus {
	out := &rest.HistoryStatus{}
	for _, n := range *nodes {
		state, a := archiveOf(&n)
		out.Nodes = append(out.Nodes, rest.NodeHistory{
			ID: n.Member, Name: n.Name, State: state, Failure: a.Failure, Records: a.Records,
			Bytes: a.Bytes, MaxBytes: a.MaxBytes, MaxAge: rest.NonZero(a.MaxAge),
			OldestAt: rest.TimeOf(a.Oldest), TrimmedAt: rest.TimeOf(a.Trimmed),
			CompleteSince: rest.TimeOf(a.CompleteSince), Gaps: gapsJSON(a.Gaps), Damaged: a.Damaged,
			KeysKnownSince: rest.TimeOf(a.KeysKnownSince), KeyPeriod: rest.NonZero(a.Keys.Period), KeyBytes: a.Keys.Bytes,
			KeysRejectedUntil: rest.TimeOf(a.Keys.RejectedUntil),
		})
	}
	return out
}

func historyStatusProto(nodes *[]wire.NodeHistory) *assentv1.HistoryStatus {
	out := &assentv1.HistoryStatus{}
	for _, n := range *nodes {
		state, a := archiveOf(&n)
		node := &assentv1.NodeHistory{
			Id: n.Member, Name: n.Name, State: historyStates.values[state], Failure: utf8Only(a.Failure),
			Records: a.Records, Bytes: a.Bytes, MaxBytes: a.MaxBytes,
			OldestAt: timestamp(a.Oldest), TrimmedAt: timestamp(a.Trimmed), CompleteSince: timestamp(a.CompleteSince),
			Gaps: gapsProto(a.Gaps), Damaged: utf8Only(a.Damaged),
			KeysKnownSince: timestamp(a.KeysKnownSince), KeyBytes: a.Keys.Bytes, KeysRejectedUntil: timestamp(a.Keys.RejectedUntil),
		}
		if a.Keys.Period != 0 {
			node.KeyPeriod = durationpb.New(a.Keys.Period)
		}
		if a.MaxAge != 0 {
			node.MaxAge = durationpb.New(a.MaxAge)
		}
		out.Nodes = append(out.Nodes, node)
	}
	return out
}
