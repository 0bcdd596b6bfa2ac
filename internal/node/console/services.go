package console

import (
	"cmp"
	"context"
	"html/template"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type serviceList struct {
	Total, Failing int
	Rows           []serviceRow
	Pager          pager
}

type serviceRow struct {
	*wire.Service
	finding *findings.Brief // the service's most severe finding, or nil
	Buttons []button
}

// failureLabels replace the label of a service to which all calls fail, by the cause of the latest failure.
var failureLabels = map[failure.Cause]string{
	failure.NoResponse: "Unresponsive", failure.Slow: "Not responding in time", failure.RateLimited: "Rate limited",
}

// failing reports whether the latest call failed. A service that responds with 202 is working.
func failing(h *wire.ServiceHealth) bool { return h.Failures > 0 && h.Cause != failure.InProgress }

// anyCallFails is like failing, but includes messages and checks that fail while other calls succeed.
func anyCallFails(h *wire.ServiceHealth) bool {
	return failing(h) || h.FailingMessages+h.FailingChecks > 0
}

// Failing reports whether the latest call failed.
func (s serviceRow) Failing() bool { return failing(&s.Health) }

// findingLabel returns the label for the service's most severe finding, which must not be nil.
func (s serviceRow) findingLabel() string {
	if label := failureLabels[s.Health.Cause]; label != "" && s.finding.Kind == findings.ServiceSilent {
		return label
	}
	return s.finding.Kind.Badge()
}

// state returns the service's sort rank, lowest first, and the style and label of its badge.
func (s serviceRow) state() (rank int, class, label string) {
	switch f := s.finding; {
	case f != nil && f.Severity == findings.Critical:
		return 0, "stop grave", s.findingLabel()
	case f != nil && f.Severity == findings.Warning:
		return 1, "warn care", s.findingLabel()
	case s.Failing():
		return 1, "warn care", "Failing"
	case s.State != wire.ServiceActive:
		return 2, "wait", codeLabel(s.State)
	case s.Health.Cause == failure.InProgress:
		return 2, "run", "Working"
	case f != nil:
		return 2, "note", s.findingLabel()
	case s.Health.Responded.IsZero():
		return 4, "note", "No response yet"
	}
	return 3, "done", "Responding"
}

// Badge renders the service's state, unless that is active, and its health.
func (s serviceRow) Badge() template.HTML {
	_, class, label := s.state()
	if state := codeLabel(s.State); s.State != wire.ServiceActive && label != state {
		return badge("wait", state) + " " + badge(class, label)
	}
	return badge(class, label)
}

// Address says where the service is called.
func (s serviceRow) Address() string { return addressOf(s.Service) }

func readServices(_ context.Context, v *pageRequest) (view, error) {
	s, err := v.snapshotWith("services")
	if err != nil {
		return view{}, err
	}
	worst := map[string]*findings.Brief{}
	for i := range s.All {
		if f := &s.All[i]; f.Kind.Badge() != "" {
			worst[f.Subject] = cmp.Or(worst[f.Subject], f)
		}
	}
	d := &serviceList{Total: len(s.Services)}
	wanted := v.Query.Get("name")
	var ranks [5][]serviceRow // each rank stays sorted by name, so that rows do not move on refresh
	for i := range s.Services {
		row := serviceRow{Service: &s.Services[i], finding: worst[s.Services[i].Name]}
		if row.Failing() {
			d.Failing++
		}
		if strings.Contains(strings.ToLower(row.Name), wanted) {
			rank, _, _ := row.state()
			ranks[rank] = append(ranks[rank], row)
		}
	}
	d.Rows, d.Pager, err = pageOf(v, slices.Concat(ranks[:]...), rowsPerPage, "unhealthy first")
	for i := range d.Rows {
		d.Rows[i].Buttons = v.serviceButtons(d.Rows[i].Service)
	}
	return view{Title: "Services", Data: d}, err
}
