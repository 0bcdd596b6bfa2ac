package server

import (
	"context"
	"net/url"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/findings"
	"github.com/assent-tx/assent/internal/server/rest"
)

// Snapshot returns the snapshot that all callers share, redacted for this caller.
func (g *guard) Snapshot(ctx context.Context) (*findings.Snapshot, error) {
	c, err := g.allow(ctx, "ListFindings")
	if err != nil {
		return nil, err
	}
	return g.snapshots.Get().Redacted(c.redactedText), nil
}

func listFindings(s *Server, ctx context.Context, _ *request) (any, error) {
	snapshot, err := s.coordinator.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	out := &rest.FindingList{Status: snapshot.Status(), At: rest.TimeOf(snapshot.At), Node: snapshot.Cluster.Node, Findings: []rest.Finding{}, Missing: snapshot.Missing}
	for _, f := range snapshot.Findings {
		one := rest.Finding{
			Kind: string(f.Kind), Severity: string(f.Severity), Subject: f.Subject, Cause: f.Cause, Since: rest.TimeOf(f.Since), Said: utf8Only(f.Said),
			NotAffected: f.NotAffected, NextTry: rest.TimeOf(f.NextTry), Outlook: f.Outlook, Runbook: f.Kind.Runbook(),
		}
		for _, a := range f.Affected {
			one.Affected = append(one.Affected, rest.Affected{Count: uint32(a.Count), Text: a.String(), List: listPath(a.Filter)})
		}
		for _, w := range f.Ways {
			one.Ways = append(one.Ways, rest.WayOut{Case: w.Case, Advice: w.Advice, Command: w.Command, Action: string(w.Action), Target: w.Target})
		}
		out.Findings = append(out.Findings, one)
	}
	return out, nil
}

func (v *clusterService) ListFindings(ctx context.Context, r *assentv1.ListFindingsRequest) (*assentv1.ListFindingsResponse, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	snapshot, err := v.s.coordinator.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	out := &assentv1.ListFindingsResponse{Status: snapshot.Status(), At: timestamp(snapshot.At), Node: snapshot.Cluster.Node, Missing: snapshot.Missing}
	for _, f := range snapshot.Findings {
		one := &assentv1.Finding{
			Kind: string(f.Kind), Severity: string(f.Severity), Subject: f.Subject, Cause: f.Cause, Since: timestamp(f.Since), Said: utf8Only(f.Said),
			NotAffected: f.NotAffected, NextTry: timestamp(f.NextTry), Outlook: f.Outlook, Runbook: f.Kind.Runbook(),
		}
		for _, a := range f.Affected {
			one.Affected = append(one.Affected, &assentv1.Affected{Count: uint32(a.Count), Text: a.String(), List: listPath(a.Filter)})
		}
		for _, w := range f.Ways {
			one.Ways = append(one.Ways, &assentv1.WayOut{Case: w.Case, Advice: w.Advice, Command: w.Command, Action: string(w.Action), Target: w.Target})
		}
		out.Findings = append(out.Findings, one)
	}
	return out, nil
}

// listPath returns the API path that lists what f selects.
func listPath(f findings.Filter) string {
	q := url.Values{}
	for name, value := range map[string]string{"service": f.Service, "state": f.State, "key": f.Key} {
		if value != "" {
			q.Set(name, value)
		}
	}
	switch f.List {
	case findings.Transactions:
		return "/v1/transactions?" + q.Encode()
	case findings.Waits:
		q.Set("waited", "true")
		return "/v1/locks?" + q.Encode()
	}
	return ""
}
