package console

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// findingsPage is the data of the findings page, which is the console's home page. Critical findings (Urgent)
// are expanded, and the others (Later) are collapsed.
type findingsPage struct {
	Urgent, Later []findingView
	Checks        []check
}

type findingView struct {
	findings.Finding
	Request  *pageRequest
	Remedies []remedyView

	// These are set if the finding shares advice with others. The fields above then omit that advice.
	Shared  *sharedAdvice
	First   bool         // the shared advice is shown before this finding
	Buttons []remedyView // the shared remedies, whose buttons still act on this finding's subject
}

// sharedAdvice is the advice that the page shows once for a group of findings.
type sharedAdvice struct {
	findings.Group
	ID   string // of its element
	Kind findings.Kind
}

// remedyView is a remedy as the page shows it. It has a button if the console supports the action and the
// viewer is authorized to perform it.
type remedyView struct {
	findings.Remedy
	button
	MissingRole string // the role that the viewer would need for the button
}

// buttons maps each action to its button's label, the page that it links to, and the query parameter that
// receives the action's target.
var buttons = map[findings.Action]struct{ label, page, parameter string }{
	findings.Wake:            {"Retry now", "ask", "service"},
	findings.ChangeAddress:   {"Change address…", "address", "service"},
	findings.Settle:          {"Settle manually…", "settle", "service"},
	findings.Repair:          {"Repair…", "repair", "id"},
	findings.Resolve:         {"Resolve…", "resolve", "id"},
	findings.Rollback:        {"Roll back…", "rollback", "id"},
	findings.Drain:           {"Drain…", "drain", "node"},
	findings.ShowTransaction: {"See transaction", "transaction", "id"},
	findings.ShowMessages:    {"See messages", "transactions", "service"},
	findings.ResolveRestored: {"Resolve all…", "resolve", ""},
	findings.Release:         {"Release…", "release", ""},
	findings.ShowService:     {"See service", "service", "service"},
	findings.ShowServices:    {"See services", "services", ""},
	findings.RemoveService:   {"Remove…", "remove", "service"},
	findings.SetRate:         {"Declare rate…", "rate", "service"},
	findings.Undrain:         {"Stop draining…", "undrain", "node"},
	findings.RemoveNode:      {"Remove…", "remove-node", "node"},
	findings.CancelRemoval:   {"Cancel removal…", "cancel-removal", "node"},
	findings.SetReplicas:     {"Set voters…", "replicas", "to"},
	findings.AcceptLoss:      {"Accept the loss…", "accept-loss", ""},
	findings.ShowCluster:     {"See cluster", "cluster", "node"},
}

func readFindings(_ context.Context, v *pageRequest) (view, error) {
	p := findingsPage{Checks: passingChecks(v.snapshot)}
	for _, g := range findings.Arrange(v.snapshot.Findings) {
		if shown := v.findingViews(&g); shown[0].Severity == findings.Critical {
			p.Urgent = append(p.Urgent, shown...)
		} else {
			p.Later = append(p.Later, shown...)
		}
	}
	title := "Nothing needs attention"
	if len(p.Urgent) > 0 {
		title = count(len(p.Urgent), "finding needs attention", "findings need attention")
	} else if p.Warns() {
		title = count(len(p.Later), "finding", "findings") + " to review"
	}
	return view{Title: title, Data: p}, nil
}

// findingViews returns the members of a group.
func (v *pageRequest) findingViews(g *findings.Group) (views []findingView) {
	var shared *sharedAdvice
	if g.Shared() {
		first := &v.snapshot.Findings[g.Members[0]]
		shared = &sharedAdvice{Group: *g, ID: "advice-" + string(first.Kind) + "-" + first.Subject, Kind: first.Kind}
	}
	for n, m := range g.Members {
		f := &v.snapshot.Findings[m]
		shown := findingView{Finding: *f, Request: v, Shared: shared, First: shared != nil && n == 0}
		if g.NotAffected != "" {
			shown.NotAffected = ""
		}
		if g.Outlook != "" {
			shown.Outlook = ""
		}
		for i, r := range f.Remedies {
			if remedy := v.remedyView(f, r); g.SharesRemedy(i) {
				shown.Buttons = append(shown.Buttons, remedy)
			} else {
				shown.Remedies = append(shown.Remedies, remedy)
			}
		}
		views = append(views, shown)
	}
	return views
}

// MissingRole returns a role that the viewer would need for the button of a shared remedy, or "".
func (f findingView) MissingRole() (role string) {
	for _, r := range f.Buttons {
		role = cmp.Or(role, r.MissingRole)
	}
	return role
}

// ShownCommand returns the remedy's command, unless the console has the same action.
func (r remedyView) ShownCommand() string {
	if r.Action != "" {
		return ""
	}
	return r.Command
}

// Warns reports whether any finding has severity Warning.
func (p findingsPage) Warns() bool {
	return slices.ContainsFunc(p.Later, func(f findingView) bool { return f.Severity == findings.Warning })
}

func (v *pageRequest) remedyView(f *findings.Finding, r findings.Remedy) remedyView {
	b, ok := buttons[r.Action]
	switch {
	case r.Filter.List != "":
		return remedyView{Remedy: r, button: button{Label: "See " + string(r.Filter.List), To: listURL(r.Filter)}}
	case !ok:
		return remedyView{Remedy: r}
	}
	p := v.pages[b.page]
	var services []string
	if b.parameter == "service" && p.act != nil {
		services = []string{r.Target}
	}
	if !v.May(p.method, services...) {
		return remedyView{Remedy: r, MissingRole: v.gate.Role(p.method)}
	}
	return remedyView{Remedy: r, button: remedyButton(f, r, p)}
}

// remedyButton returns the button for a remedy whose action has the page p.
func remedyButton(f *findings.Finding, r findings.Remedy, p *page) button {
	b := buttons[r.Action]
	switch {
	case r.Action == findings.Settle && (f.Kind == findings.UndoStuck || f.Kind == findings.NotDelivered): // its other branches are healthy
		return button{Label: "Choose a branch…", To: listURL(f.Affected[0].Filter)}
	case r.Action == findings.Settle && f.Kind == findings.MessageFailing:
		return button{Label: "Choose a message…", To: listURL(f.Affected[0].Filter)}
	case r.Action == findings.Repair:
		id, branch, _ := strings.Cut(r.Target, "/")
		return button{Label: b.label, To: link(p.name, "id", id, "branch", branch)}
	case r.Action == findings.ShowMessages:
		return button{Label: b.label, To: link(p.name, "state", wire.ListFailing, "service", r.Target)}
	case r.Action == findings.ResolveRestored:
		return button{Label: b.label, To: link(p.name, "state", wire.ListRestored)}
	case r.Action == findings.Wake && (f.Kind == findings.Orphan || f.Kind == findings.SweepFailing || f.Kind == findings.CleanupFailing):
		return button{Label: "Sweep now", To: link(p.name, "service", r.Target, "sweep", "yes"), AtOnce: true}
	case r.Action == findings.Resolve && f.Kind == findings.Hazard && f.TotalAffected() > 1:
		return button{Label: "Resolve all…", To: link(p.name, "service", f.Subject)}
	}
	return button{Label: b.label, To: link(p.name, b.parameter, r.Target), AtOnce: p.read == nil}
}

// listURL returns the URL of the page that lists what the filter selects.
func listURL(f findings.Filter) string {
	return link(string(f.List), "state", f.State, "service", f.Service, "key", f.Key)
}
