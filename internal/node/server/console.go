package server

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/console"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// withConsole serves the console alongside the API, and redirects browsers to it.
func (s *Server) withConsole(api http.Handler) http.Handler {
	pages := console.New(consoleAPI{s.coordinator, s}, consoleGate{s}, s.log)
	refreshes := console.New(consoleAPI{s.coordinator.sharing(), s}, consoleGate{s}, s.log)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case strings.HasPrefix(path, console.Path) && r.Method == http.MethodGet && r.Header.Get(console.RefreshHeader) != "":
			refreshes.ServeHTTP(w, r)
		case strings.HasPrefix(path, console.Path):
			pages.ServeHTTP(w, r)
		case path == strings.TrimSuffix(console.Path, "/"), path == "/" && strings.Contains(r.Header.Get("Accept"), "text/html"):
			console.Redirect(w, "."+console.Path)
		default:
			api.ServeHTTP(w, r)
		}
	})
}

// consoleGate applies the API's authentication and admission control to console requests.
type consoleGate struct{ s *Server }

// methodNamed returns the method with the given name. For an unknown name it returns a method whose rule
// denies all callers.
func methodNamed(name string) *method {
	for i := range methods {
		if methods[i].name == name {
			return &methods[i]
		}
	}
	return &method{name: name}
}

func (g consoleGate) Enter(r *http.Request, name string) (context.Context, console.Viewer, func(), error) {
	m := methodNamed(name)
	ctx, err := g.s.gate(r.Context(), m, senderOf(r))
	if err != nil {
		return nil, console.Viewer{}, nil, err
	}
	leave, err := g.s.admit(m, arrival{header: r.Header.Values, connections: 1})
	if err != nil {
		return nil, console.Viewer{}, nil, err
	}
	ctx, cancel := g.s.limits.deadline(ctx, 0)
	c := callerOf(ctx)
	return ctx, console.Viewer{Name: c.Name, Allowed: c.allowed}, func() { cancel(); leave() }, nil
}

func (c *caller) allowed(method string, services ...string) bool {
	roles := methodNamed(method).rule.roles
	return c.Has(roles) && !slices.ContainsFunc(services, func(name string) bool { return !c.Covers(roles, name) })
}

func (consoleGate) Role(method string) string { return methodNamed(method).rule.roles.String() }

func (consoleGate) WithReason(ctx context.Context, why string) (_ context.Context, err error) {
	c := *callerOf(ctx)
	if c.reason, err = operatorReason([]string{url.PathEscape(why)}); err != nil {
		return nil, reason.New(reason.InvalidField, "shorten it, and leave out control characters",
			"the reason is not a text of at most %d bytes", wire.MaxReasonBytes)
	}
	return context.WithValue(ctx, callerKey{}, &c), nil
}

func (g consoleGate) Explain(err error) (*reason.Error, int) {
	p := problemOf(err)
	if p.err.Code == reason.Internal {
		g.s.log.Error("internal error", "path", console.Path, "error", p.err.Message)
	}
	return p.err, p.code.http
}

// consoleAPI validates form input in the same way as the API handlers validate requests.
type consoleAPI struct {
	*guard
	s *Server
}

func (a consoleAPI) Changed() { a.snapshots.Expire() }

// Transaction uses a short timeout so that it soon returns the current state. A query about a transaction
// in one-phase commit otherwise waits for its service, which may be down.
func (a consoleAPI) Transaction(ctx context.Context, id string) (t wire.Transaction, err error) {
	for _, wait := range []time.Duration{time.Second, 15 * time.Second} {
		short, cancel := context.WithTimeout(ctx, wait)
		t, err = a.guard.Transaction(short, id)
		cancel()
		if err == nil || problemOf(err).code.http < http.StatusInternalServerError {
			break
		}
	}
	return t, err
}

func (a consoleAPI) Search(ctx context.Context, q wire.SearchQuery) (wire.SearchPage, error) {
	check := q
	check.PageSize = 0 // the console's own page size is not subject to the limit for clients
	if err := a.s.limits.checkSearchQuery(&check); err != nil {
		return wire.SearchPage{}, err
	}
	return a.guard.Search(ctx, q)
}

// Rollback is audited as RollbackTransaction, even when it is one step of a settlement.
func (a consoleAPI) Rollback(ctx context.Context, id string) (wire.Transaction, error) {
	if err := checkID(id); err != nil {
		return wire.Transaction{}, err
	}
	c := *callerOf(ctx)
	c.method = "RollbackTransaction"
	return a.guard.Rollback(context.WithValue(ctx, callerKey{}, &c), id)
}

func (a consoleAPI) Settle(ctx context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error) {
	_, err := a.s.limits.settlement(branch, &rest.SettleBody{Outcome: s.Outcome, Reason: s.Reason})
	if err := cmp.Or(checkID(id), err); err != nil {
		return wire.Transaction{}, err
	}
	return a.guard.Settle(ctx, id, branch, s)
}

func (a consoleAPI) RetryBranch(ctx context.Context, id, branch string) (wire.RetryResult, error) {
	if err := cmp.Or(checkID(id), checkBranch(branch)); err != nil {
		return wire.RetryResult{}, err
	}
	return a.guard.RetryBranch(ctx, id, branch)
}

func (a consoleAPI) RepublishMessage(ctx context.Context, id, branch string) (wire.RetryResult, error) {
	if err := cmp.Or(checkID(id), checkBranch(branch)); err != nil {
		return wire.RetryResult{}, err
	}
	return a.guard.RepublishMessage(ctx, id, branch)
}

func (a consoleAPI) Service(ctx context.Context, name string) (wire.Service, error) {
	if err := wire.CheckServiceName(name); err != nil {
		return wire.Service{}, err
	}
	return a.guard.Service(ctx, name)
}

func (a consoleAPI) DeleteService(ctx context.Context, name string) (wire.Service, error) {
	if err := wire.CheckServiceName(name); err != nil {
		return wire.Service{}, err
	}
	return a.guard.DeleteService(ctx, name)
}

func (a consoleAPI) Wake(ctx context.Context, service string) (wire.WakeResult, error) {
	if err := wire.CheckServiceName(service); err != nil {
		return wire.WakeResult{}, err
	}
	return a.guard.Wake(ctx, service)
}

func (a consoleAPI) RemoveInstance(ctx context.Context, at wire.InstanceRef) (wire.Service, error) {
	if err := cmp.Or(wire.CheckServiceName(at.Service), checkInstance(at.Instance)); err != nil {
		return wire.Service{}, err
	}
	return a.guard.RemoveInstance(ctx, at)
}

func (a consoleAPI) PutService(ctx context.Context, spec wire.ServiceSpec) (wire.Service, error) {
	if err := spec.Check(); err != nil {
		return wire.Service{}, err
	}
	return a.guard.PutService(ctx, spec)
}

func (a consoleAPI) Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error) {
	if err := cmp.Or(checkID(id), a.s.limits.checkResolution(r)); err != nil {
		return wire.Transaction{}, err
	}
	return a.guard.Resolve(ctx, id, r)
}
