package server

import (
	"context"
	"net/http"
	"net/url"

	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/node/server/rest"
)

var findingMethods = []method{
	{
		name: "ListFindings", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/findings",
		serve: bind(noBody, noFields[*assentv1.ListFindingsRequest], (*Server).listFindings, findingsJSON, findingsProto),
	},
}

func (s *Server) listFindings(ctx context.Context, _ params, _ none) (findings.Snapshot, error) {
	snapshot, err := s.coordinator.Snapshot(ctx)
	if err != nil {
		return findings.Snapshot{}, err
	}
	return *snapshot, nil
}

// Snapshot returns the snapshot that all callers share, redacted for this caller.
func (g *guard) Snapshot(ctx context.Context) (*findings.Snapshot, error) {
	c, err := g.allow(ctx, "ListFindings")
	if err != nil {
		return nil, err
	}
	return g.snapshots.Get().Redacted(c.redactedText), nil
}

func findingsJSON(snapshot *findings.Snapshot) *rest.FindingList {
	out := &rest.FindingList{
		Status:   snapshot.Status(),
		At:       rest.TimeOf(snapshot.At),
		Node:     snapshot.Cluster.Node,
		Findings: []rest.Finding{},
		Missing:  snapshot.Missing,
	}
	out.KeysKeptFor = rest.NonZero(snapshot.KeysKeptFor())
	for _, f := range snapshot.Findings {
		one := rest.Finding{
			Kind: string(f.Kind), Severity: string(f.Severity), Subject: f.Subject,
			Cause: f.Cause, Since: rest.TimeOf(f.Since), LastError: utf8Only(f.LastError),
			NotAffected: f.NotAffected, NextTry: rest.TimeOf(f.NextRetry), Outlook: f.Outlook, Runbook: f.Kind.Runbook(),
		}
		for _, a := range f.Affected {
			one.Affected = append(one.Affected, rest.Affected{Count: uint32(a.Count), Text: a.String(), List: listPath(a.Filter)})
		}
		for _, r := range f.Remedies {
			one.Remedies = append(one.Remedies, rest.Remedy{
				Case: r.Case, Advice: r.Advice, Command: r.Command, Action: string(r.Action), Target: r.Target,
			})
		}
		out.Findings = append(out.Findings, one)
	}
	return out
}

func findingsProto(snapshot *findings.Snapshot) *assentv1.ListFindingsResponse {
	out := &assentv1.ListFindingsResponse{
		Status: snapshot.Status(), At: timestamp(snapshot.At), Node: snapshot.Cluster.Node, Missing: snapshot.Missing,
	}
	if kept := snapshot.KeysKeptFor(); kept > 0 {
		out.KeysKeptFor = durationpb.New(kept)
	}
	for _, f := range snapshot.Findings {
		one := &assentv1.Finding{
			Kind: string(f.Kind), Severity: string(f.Severity), Subject: f.Subject,
			Cause: f.Cause, Since: timestamp(f.Since), Said: utf8Only(f.LastError),
			NotAffected: f.NotAffected, NextTry: timestamp(f.NextRetry), Outlook: f.Outlook, Runbook: f.Kind.Runbook(),
		}
		for _, a := range f.Affected {
			one.Affected = append(one.Affected, &assentv1.Affected{Count: uint32(a.Count), Text: a.String(), List: listPath(a.Filter)})
		}
		for _, r := range f.Remedies {
			one.Ways = append(one.Ways,
				&assentv1.WayOut{Case: r.Case, Advice: r.Advice, Command: r.Command, Action: string(r.Action), Target: r.Target})
		}
		out.Findings = append(out.Findings, one)
	}
	return out
}

// listPath returns the API path that lists what f selects.
func listPath(f findings.Filter) string {
	q := url.Values{}
	for name, value := range map[string]string{"service": f.Service, "state": string(f.State), "key": f.Key} {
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
