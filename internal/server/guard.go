package server

import (
	"context"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/auth/access"
	"github.com/assent-tx/assent/internal/findings"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

// guard is the only Coordinator that handlers and pages can access. It authorizes each service that a
// request names, passes the caller's identity on to next, and redacts the response. It repeats the gate's
// role check, because a page may call any method.
//
// guard does not embed next, so a new Coordinator method does not compile until it is guarded here.
type guard struct {
	next  Coordinator
	audit *auditLog
	rules map[string]rule // keyed by method name

	snapshots *findings.Cache
}

func newGuard(next Coordinator, t *auditLog) *guard {
	g := &guard{next: next, audit: t, rules: map[string]rule{}, snapshots: findings.NewCache(next)}
	for _, m := range methods {
		g.rules[m.name] = m.rule
	}
	return g
}

// allow returns the caller if it has one of the method's roles for each of the services.
func (g *guard) allow(ctx context.Context, method string, services ...string) (*caller, error) {
	c, r := callerOf(ctx), g.rules[method]
	if err := r.check(c.Identity, method); err != nil {
		return nil, g.audit.rejection(c, err)
	}
	for _, service := range services {
		if !c.Covers(r.roles, service) {
			return nil, g.outOfScope(c, r.roles, "service", service)
		}
	}
	return c, nil
}

func (g *guard) outOfScope(c *caller, roles access.Role, kind, name string) error {
	e := reason.New(reason.PermissionDenied, roleHint, "%q does not have the role %v for the %s %q", c.Name, roles, kind, name)
	e.Details = map[string]string{kind: name}
	return g.audit.rejection(c, e)
}

func (c *caller) operates() bool { return c.Has(access.Operate) }

// as returns a context that identifies the caller to the coordinator. The request may access the caller's
// own transactions, and any others that reach allows.
func (c *caller) as(ctx context.Context, reach wire.Caller) context.Context {
	if c.Name == "" {
		reach = wire.Caller{}
	}
	reach.Name, reach.Reason = c.Name, c.reason
	return wire.WithCaller(ctx, reach)
}

func (c *caller) own(ctx context.Context) context.Context { return c.as(ctx, wire.Caller{}) }

func (c *caller) all(ctx context.Context) context.Context {
	return c.as(ctx, wire.Caller{Others: true})
}

// redact returns t as the caller may see it. If there is an error, it removes payloads and results for every
// authenticated caller, because errors end up in logs.
func (g *guard) redact(c *caller, t wire.Transaction, err error) (wire.Transaction, error) {
	if err != nil && c.Identity != unchecked {
		t = withoutData(t)
	}
	return c.redacted(t), g.audit.rejection(c, err)
}

func (g *guard) Submit(ctx context.Context, s wire.Submission) (wire.Transaction, error) {
	c, err := g.allow(ctx, "SubmitTransaction", s.Services()...)
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Submit(c.own(ctx), s)
	return g.redact(c, t, err)
}

func (g *guard) Begin(ctx context.Context, b wire.Beginning) (wire.Transaction, error) {
	var services []string
	if b.Check != nil {
		services = append(services, b.Check.Service)
	}
	c, err := g.allow(ctx, "BeginTransaction", services...)
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Begin(c.own(ctx), b)
	return g.redact(c, t, err)
}

// Enlist lets a service that joins another identity's transaction see the outcome of its own step, even
// though the rest of the transaction is redacted.
func (g *guard) Enlist(ctx context.Context, id string, s wire.Step) (wire.Transaction, error) {
	c, err := g.allow(ctx, "EnlistOperations", s.Services()...)
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Enlist(c.own(ctx), id, s)
	seen, err := g.redact(c, t, err)
	if err != nil {
		return seen, err
	}
	seen.StepResults = t.StepResults
	if a := t.Abort; a != nil && (a.Reason == reason.ExecuteRefused || a.Reason == reason.ExecuteConflict || a.Reason == reason.ActionRefused) &&
		slices.ContainsFunc(s.Operations, func(op wire.StepOperation) bool { return op.Now && op.Service == a.Service }) {
		seen.Abort = a
	}
	return seen, nil
}

func (g *guard) Commit(ctx context.Context, id string, wait wire.WaitMode) (wire.Transaction, error) {
	c, err := g.allow(ctx, "CommitTransaction")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Commit(c.own(ctx), id, wait)
	return g.redact(c, t, err)
}

func (g *guard) Heartbeat(ctx context.Context, id string) (wire.Transaction, error) {
	c, err := g.allow(ctx, "HeartbeatTransaction")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Heartbeat(c.own(ctx), id)
	return g.redact(c, t, err)
}

// Transaction is also available to participants, which query a transaction before they resolve an orphan.
func (g *guard) Transaction(ctx context.Context, id string) (wire.Transaction, error) {
	c, err := g.allow(ctx, "GetTransaction")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Transaction(c.as(ctx, wire.Caller{Others: c.Has(access.Read | access.Register)}), id)
	switch {
	case err != nil, c.Has(access.Read), c.owns(&t):
	case slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return c.Covers(access.Register, b.Service) }):
		// Show only the service's own branches, because a step lets it join any transaction.
		t.Branches = slices.DeleteFunc(slices.Clone(t.Branches), func(b wire.Branch) bool { return !c.Covers(access.Register, b.Service) })
		t.WaitsFor = nil
	case c.Has(access.Register) && t.State == "aborted": // an orphan's branch may be missing from the record
		t = wire.Transaction{ID: t.ID, State: t.State}
	default:
		t, err = wire.Transaction{}, reason.New(reason.NotOwner, "use the identity that began it, or one with the role read", "transaction %s does not belong to %q", id, c.Name)
	}
	return g.redact(c, t, err)
}

func (g *guard) Transactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	c, err := g.allow(ctx, "ListTransactions")
	if err != nil {
		return wire.TransactionPage{}, err
	}
	page, err := g.next.Transactions(c.all(ctx), q)
	page.Transactions = each(page.Transactions, c.redacted)
	return page, err
}

func each[T any](list []T, change func(T) T) []T {
	list = slices.Clone(list)
	for i := range list {
		list[i] = change(list[i])
	}
	return list
}

func (g *guard) Rollback(ctx context.Context, id string) (wire.Transaction, error) {
	c, err := g.allow(ctx, "RollbackTransaction")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Rollback(c.as(ctx, wire.Caller{Others: c.operates(), Orphans: !c.Has(access.Submit | access.Operate)}), id)
	if c.operates() && (c.reason != "" || t.Owner != c.Name) { // otherwise it is a routine rollback by a client
		g.audit.action(c, id, "", err)
	}
	return g.redact(c, t, err)
}

func (g *guard) Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error) {
	c, err := g.allow(ctx, "ResolveTransaction")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Resolve(c.all(ctx), id, r)
	g.audit.action(c, id, r.Note, err)
	return g.redact(c, t, err)
}

func (g *guard) Settle(ctx context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error) {
	c, err := g.allow(ctx, "SettleBranch")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Settle(c.all(ctx), id, branch, s)
	if !s.DryRun {
		g.audit.action(c, id+"/"+branch, s.Reason, err)
	}
	return g.redact(c, t, err)
}

func (g *guard) RetryBranch(ctx context.Context, id, branch string) (wire.Retried, error) {
	c, err := g.allow(ctx, "RetryBranch")
	if err != nil {
		return wire.Retried{}, err
	}
	r, err := g.next.RetryBranch(c.all(ctx), id, branch)
	g.audit.action(c, id+"/"+branch, "", err)
	if !c.seesData(&r.Transaction) {
		r.Error = wire.Cause(r.Error)
	}
	r.Transaction, err = g.redact(c, r.Transaction, err)
	return r, err
}

// PutService authorizes credentials as well as the service, because naming a credential in a registration
// makes the coordinator call the provider with it.
func (g *guard) PutService(ctx context.Context, spec wire.ServiceSpec) (wire.Service, error) {
	c, err := g.allow(ctx, "PutService", spec.Name)
	if err != nil {
		return wire.Service{}, err
	}
	for _, a := range spec.Actions {
		// The error omits the value,
		// which may be the secret itself.
		if a.Credential != "" && !c.Covers(access.Credential, a.Credential) {
			return wire.Service{}, g.outOfScope(c, access.Credential, "field", "actions."+a.Name+".credential")
		}
	}
	s, err := g.next.PutService(c.own(ctx), spec)
	g.audit.action(c, spec.Name, "", err)
	return c.redactedService(s), err
}

func (g *guard) Service(ctx context.Context, name string) (wire.Service, error) {
	c, err := g.allow(ctx, "GetService", name)
	if err != nil {
		return wire.Service{}, err
	}
	s, err := g.next.Service(c.own(ctx), name)
	return c.redactedService(s), err
}

func (g *guard) Services(ctx context.Context) ([]wire.Service, error) {
	c, err := g.allow(ctx, "ListServices")
	if err != nil {
		return nil, err
	}
	list, err := g.next.Services(c.own(ctx))
	return each(list, c.redactedService), err
}

func (g *guard) DeleteService(ctx context.Context, name string) (wire.Service, error) {
	c, err := g.allow(ctx, "DeleteService", name)
	if err != nil {
		return wire.Service{}, err
	}
	s, err := g.next.DeleteService(c.own(ctx), name)
	g.audit.action(c, name, "", err)
	return c.redactedService(s), err
}

func (g *guard) Wake(ctx context.Context, service string) (wire.Waking, error) {
	c, err := g.allow(ctx, "WakeService", service)
	if err != nil {
		return wire.Waking{}, err
	}
	w, err := g.next.Wake(c.all(ctx), service)
	g.audit.action(c, service, "", err)
	w.Service, w.Error = c.redactedService(w.Service), c.redactedText(service, w.Error)
	return w, err
}

func (g *guard) Locks(ctx context.Context, q wire.LockQuery) (wire.LockPage, error) {
	c, err := g.allow(ctx, "ListLocks")
	if err != nil {
		return wire.LockPage{}, err
	}
	return g.next.Locks(c.all(ctx), q)
}

func (g *guard) Deadlocks(ctx context.Context) ([]wire.Deadlock, error) {
	c, err := g.allow(ctx, "ListDeadlocks")
	if err != nil {
		return nil, err
	}
	return g.next.Deadlocks(c.all(ctx))
}

func (g *guard) Audit(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error) {
	c, err := g.allow(ctx, "ListAuditEntries")
	if err != nil {
		return wire.AuditPage{}, err
	}
	return g.next.Audit(c.all(ctx), q)
}

// Cluster returns only the cluster's id and incarnation to a caller without roles. Clients request these
// before they send a credential.
func (g *guard) Cluster(ctx context.Context) (wire.Cluster, error) {
	cluster, err := g.next.Cluster(ctx)
	if len(callerOf(ctx).Roles) == 0 {
		return wire.Cluster{ID: cluster.ID, Incarnation: cluster.Incarnation}, err
	}
	return cluster, err
}

// Vitals names services, so it requires the role that may see lock waits at all services.
func (g *guard) Vitals(ctx context.Context) ([]wire.Vitals, error) {
	c, err := g.allow(ctx, "ListDeadlocks")
	if err != nil {
		return nil, err
	}
	return g.next.Vitals(c.all(ctx))
}

// operate authorizes and audits an operator action whose response needs no redaction.
func operate[T any](ctx context.Context, g *guard, method, target string, do func(context.Context) (T, error)) (result T, err error) {
	c, err := g.allow(ctx, method)
	if err != nil {
		return result, err
	}
	result, err = do(c.all(ctx))
	g.audit.action(c, target, "", err)
	return result, err
}

func (g *guard) DrainMember(ctx context.Context, name string, draining bool) (wire.Cluster, error) {
	return operate(ctx, g, "DrainNode", name, func(ctx context.Context) (wire.Cluster, error) { return g.next.DrainMember(ctx, name, draining) })
}

func (g *guard) RemoveMember(ctx context.Context, name string) (wire.Cluster, error) {
	return operate(ctx, g, "RemoveNode", name, func(ctx context.Context) (wire.Cluster, error) { return g.next.RemoveMember(ctx, name) })
}

func (g *guard) SetReplicas(ctx context.Context, replicas int) (wire.Cluster, error) {
	return operate(ctx, g, "SetReplicas", strconv.Itoa(replicas), func(ctx context.Context) (wire.Cluster, error) { return g.next.SetReplicas(ctx, replicas) })
}

func (g *guard) TransferShard(ctx context.Context, shard uint32, to string) (wire.Cluster, error) {
	return operate(ctx, g, "TransferShard", strconv.Itoa(int(shard)), func(ctx context.Context) (wire.Cluster, error) { return g.next.TransferShard(ctx, shard, to) })
}

func (g *guard) ReleaseCluster(ctx context.Context) (wire.Cluster, error) {
	return operate(ctx, g, "ReleaseCluster", "", g.next.ReleaseCluster)
}

func (g *guard) Backup(ctx context.Context) (*wire.Backup, error) {
	return operate(ctx, g, "Backup", "", g.next.Backup)
}

func (g *guard) Health() wire.Health { return g.next.Health() }
