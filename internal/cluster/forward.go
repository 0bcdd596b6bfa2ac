package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/cluster/peer"
	"github.com/assent-tx/assent/internal/driver"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/txnid"
	"github.com/assent-tx/assent/internal/wire"
)

func decode(b []byte, v any) error { return json.Unmarshal(b, v) }

func doSubmit(ctx context.Context, n *driver.Node, s wire.Submission) (wire.Transaction, error) {
	return n.Submit(ctx, s)
}

func doTransaction(ctx context.Context, n *driver.Node, id string) (wire.Transaction, error) {
	return n.Transaction(ctx, id)
}

func doRollback(ctx context.Context, n *driver.Node, id string) (wire.Transaction, error) {
	return n.Rollback(ctx, id)
}

func doResolve(ctx context.Context, n *driver.Node, q resolve) (wire.Transaction, error) {
	return n.Resolve(ctx, q.ID, q.Resolution)
}

func doSettle(ctx context.Context, n *driver.Node, q settle) (wire.Transaction, error) {
	return n.Settle(ctx, q.ID, q.Branch, q.Settlement)
}

func doRetryBranch(ctx context.Context, n *driver.Node, q retryBranch) (wire.Retried, error) {
	return n.RetryBranch(ctx, q.ID, q.Branch)
}

func doHeld(ctx context.Context, n *driver.Node, q heldAt) ([]string, error) {
	return n.HeldAt(ctx, q.Shard, q.ID)
}

func doWake(ctx context.Context, n *driver.Node, q wake) (wire.Waking, error) {
	return n.WakeAt(ctx, q.Shard, q.Service, q.Idle)
}

func doBegin(ctx context.Context, n *driver.Node, b wire.Beginning) (wire.Transaction, error) {
	return n.Begin(ctx, b)
}

func doEnlist(ctx context.Context, n *driver.Node, q enlist) (wire.Transaction, error) {
	return n.Enlist(ctx, q.ID, q.Step)
}

func doCommit(ctx context.Context, n *driver.Node, q commit) (wire.Transaction, error) {
	return n.Commit(ctx, q.ID, q.Wait)
}

func doHeartbeat(ctx context.Context, n *driver.Node, id string) (wire.Transaction, error) {
	return n.Heartbeat(ctx, id)
}

func doPutService(ctx context.Context, n *driver.Node, s wire.ServiceSpec) (wire.Service, error) {
	return n.PutService(ctx, s)
}

func doDeleteService(ctx context.Context, n *driver.Node, name string) (wire.Service, error) {
	return n.DeleteService(ctx, name)
}

func doRegistrations(ctx context.Context, n *driver.Node, services []string) ([]string, error) {
	return n.Registrations(ctx, services)
}

func doServices(ctx context.Context, n *driver.Node, name string) ([]wire.Service, error) {
	return n.ServicesAt(ctx, name)
}

func doTransactions(ctx context.Context, n *driver.Node, q listing) ([]wire.Transaction, error) {
	return n.TransactionsAt(ctx, q.Shard, q.Query)
}

func doLocks(ctx context.Context, n *driver.Node, q lockListing) ([]wire.Lock, error) {
	return n.LocksAt(ctx, q.Shard, q.Query)
}

func doDeadlocks(ctx context.Context, n *driver.Node, shard uint32) ([]wire.Deadlock, error) {
	return n.DeadlocksAt(ctx, shard)
}

func doOpen(ctx context.Context, n *driver.Node, q openAt) ([]wire.Use, error) {
	uses, err := n.OpenAt(ctx, q.Shard, q.Services)
	return q.forCaller(uses), err
}

// forCaller omits the health fields for older callers.
func (q openAt) forCaller(uses []wire.Use) []wire.Use {
	if !q.Health { // older versions understand only the counts
		for i := range uses {
			uses[i] = wire.Use{Open: uses[i].Open}
		}
	}
	return uses
}

// Handlers returns the calls that this node serves, for peer.Port.Handle.
func (c *Cluster) Handlers() map[string]peer.Handler {
	handlers := map[string]peer.Handler{
		"submit": serve(c, doSubmit), "transaction": serve(c, doTransaction), "rollback": serve(c, doRollback), "resolve": serve(c, doResolve),
		"settle": serve(c, doSettle), "held": serve(c, doHeld), "wake": serve(c, doWake), "vitals": serve(c, c.doVitals),
		"begin": serve(c, doBegin), "enlist": serve(c, doEnlist), "commit": serve(c, doCommit), "heartbeat": serve(c, doHeartbeat),
		"put-service": serve(c, doPutService), "delete-service": serve(c, doDeleteService), "registrations": serve(c, doRegistrations),
		"services": serve(c, doServices), "transactions": serve(c, doTransactions), "locks": serve(c, doLocks),
		"deadlocks": serve(c, doDeadlocks), "open": serve(c, doOpen), "audit": serve(c, doAudit), "transferred": serve(c, doTransferred), "backup": serve(c, c.doBackup),
		"put-member": serve(c, c.doPutMember), "treat-member": serve(c, c.doSetMemberFlags), "drop-member": serve(c, c.doDropMember), "change": serve(c, c.doChange), "place": serve(c, c.doPlace), "set-replicas": serve(c, c.doSetReplicas), "admit": serve(c, c.doAdmit),
		"end-orphan": serve(c, doEndOrphan), "sweep": serve(c, doSweep),
		"retry-branch": serve(c, doRetryBranch), "release": serve(c, doRelease),
		"messages": c.handleMessages, "status": c.handleStatus, "relay": c.handleRelay, "hello": c.handleHello, "join": c.handleJoin, "testify": c.handleTestimony,
	}
	for _, name := range actingCalls {
		handlers[name+withActions] = handlers[name]
	}
	for _, name := range level8Calls {
		handlers[name+withLevel8] = handlers[name]
	}
	for _, name := range level9Calls {
		handlers[name+withLevel9] = handlers[name]
	}
	for _, name := range ownedCalls {
		handlers[withLogin(name)] = handlers[name]
	}
	return handlers
}

// withActions is appended to the call name of a request that involves actions. A version without actions
// would ignore their fields and prepare an action like an ordinary branch, but it rejects an unknown name.
const withActions = "-actions"

var actingCalls = []string{"submit", "begin", "enlist", "resolve", "settle", "put-service", "transactions"}

func callName(name string, acts bool) string {
	if acts {
		return name + withActions
	}
	return name
}

// ownedCalls likewise use a separate name if the caller is authenticated. A version that ignores the
// caller would begin a transaction without its owner, and roll back more than an orphan. Other requests are
// safe to send to such a version, because no transaction has an owner while it leads.
var ownedCalls = []string{"submit", "begin", "rollback"}

func withLogin(name string) string {
	if plain := strings.TrimSuffix(name, withActions); slices.Contains(ownedCalls, plain) {
		return plain + "-as"
	}
	return name
}

// Versions below log level 8 would drop the newer fields of a registration, and do not know the
// newer list states. Requests that use them have their own names, too.
const withLevel8 = "-level8"

var level8Calls = []string{"put-service", "transactions"}

// Versions below log level 9 would drop order keys and validate URLs.
const withLevel9 = "-level9"

var level9Calls = []string{"submit", "enlist", "put-service"}

func operationsCall(name string, acts, ordered bool) string {
	if ordered {
		return name + withLevel9
	}
	return callName(name, acts)
}

func registrationCall(s *wire.ServiceSpec) string {
	if s.Validates() {
		return "put-service" + withLevel9
	}
	if s.Extended() {
		return "put-service" + withLevel8
	}
	return callName("put-service", len(s.Actions) > 0)
}

func listCall(state string) string {
	if state == "failing" || state == "restored" {
		return "transactions" + withLevel8
	}
	return callName("transactions", state == "stuck" || state == "outbox")
}

var errUnverified = errors.New("this request is not allowed from a node that presented no certificate")

// trustsPeer reports whether the calling node is trusted to state a request's caller, or that the request
// needs no authentication.
func (c *Cluster) trustsPeer(ctx context.Context) bool {
	return !c.cfg.VerifiedPeers || peer.Authenticated(ctx)
}

// serve returns a handler that decodes a request and executes it locally with do.
func serve[Q, A any](c *Cluster, do func(context.Context, *driver.Node, Q) (A, error)) peer.Handler {
	return func(ctx context.Context, from peer.Caller, body []byte) ([]byte, error) {
		var q callRequest[Q]
		if from.Stranger {
			return nil, errors.New("this request is not allowed from a node of another cluster")
		}
		if !c.trustsPeer(ctx) {
			return nil, errUnverified
		}
		if err := decode(body, &q); err != nil {
			return nil, err
		}
		r := c.running.Load()
		if r == nil {
			return encode(callResponse[A]{Error: notStarted()}), nil
		}
		if q.Caller != (wire.Caller{}) {
			ctx = wire.WithCaller(ctx, q.Caller)
		}
		response, err := do(ctx, r.node, q.Request)
		out := callResponse[A]{Answer: response}
		if err != nil && !errors.As(err, &out.Error) {
			out.Error = reason.New(reason.Internal, "", "%v", err)
		}
		return encode(out), nil
	}
}

func (c *Cluster) home(id string) (uint32, error) {
	r := c.running.Load()
	if r == nil {
		return 0, notStarted()
	}
	parsed, err := txnid.Parse(id)
	if err != nil {
		return 0, reason.New(reason.InvalidID, "use UUIDv7 ids (RFC 9562), in lower case", "%q: %v", id, err)
	}
	return parsed.Shard(r.node.Shards()), nil
}

// Submit starts a one-shot transaction, or returns the existing one with the same id.
func (c *Cluster) Submit(ctx context.Context, s wire.Submission) (wire.Transaction, error) {
	if r := c.running.Load(); r != nil && s.ID == "" { // assign the id here, so that retries are idempotent
		return driver.WithNewID(r.node, func() (string, error) { return r.node.NewSubmissionID(&s), nil }, func(id string) (wire.Transaction, error) {
			s := s
			s.ID = id
			return c.Submit(ctx, s)
		})
	}
	shard, err := c.home(s.ID)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, operationsCall("submit", s.Acts(), s.Ordered()), s, doSubmit)
}

// Transaction returns the current state of a transaction.
func (c *Cluster) Transaction(ctx context.Context, id string) (wire.Transaction, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, "transaction", id, doTransaction)
}

// Rollback aborts a transaction that is not decided.
func (c *Cluster) Rollback(ctx context.Context, id string) (wire.Transaction, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, "rollback", id, doRollback)
}

// Resolve closes a hazard with an operator's note.
func (c *Cluster) Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, callName("resolve", r.AfterCommit != ""), resolve{id, r}, doResolve)
}

// heldTimeout is the timeout for looking up the keys that a settlement will release.
const heldTimeout = 2 * time.Second

// Settle ends one branch with the outcome that an operator found in the participant's data.
func (c *Cluster) Settle(ctx context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	var held []string
	if !s.DryRun { // look up the keys before they are released, but do not wait for an unavailable shard
		soon, cancel := context.WithTimeout(ctx, heldTimeout)
		held, _ = c.Held(soon, id)
		cancel()
	}
	t, err := at(ctx, c, shard, callName("settle", s.OfAction()), settle{id, branch, s}, doSettle)
	if err == nil && s.DryRun {
		held, err = c.Held(ctx, id)
	}
	if err != nil {
		return t, err
	}
	driver.AddReleases(&t, held)
	return t, nil
}

// RetryBranch retries one branch now instead of after its backoff.
func (c *Cluster) RetryBranch(ctx context.Context, id, branch string) (wire.Retried, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Retried{}, err
	}
	return at(ctx, c, shard, "retry-branch", retryBranch{id, branch}, doRetryBranch)
}

// Begin starts an interactive transaction, or returns the existing one with the same id.
func (c *Cluster) Begin(ctx context.Context, b wire.Beginning) (wire.Transaction, error) {
	if r := c.running.Load(); r != nil && b.ID == "" {
		return driver.WithNewID(r.node, func() (string, error) { return r.node.NewBeginningID(&b) }, func(id string) (wire.Transaction, error) {
			b := b
			b.ID = id
			return c.Begin(ctx, b)
		})
	}
	shard, err := c.home(b.ID)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, callName("begin", b.Check != nil), b, doBegin)
}

// Enlist adds a step to an interactive transaction, or finds the existing step with the same number.
func (c *Cluster) Enlist(ctx context.Context, id string, s wire.Step) (wire.Transaction, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, operationsCall("enlist", s.Acts(), s.Ordered()), enlist{id, s}, doEnlist)
}

// Commit requests the commit of an interactive transaction.
func (c *Cluster) Commit(ctx context.Context, id string, w wire.WaitMode) (wire.Transaction, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, "commit", commit{id, w}, doCommit)
}

// Heartbeat signals that the client of an interactive transaction is alive.
func (c *Cluster) Heartbeat(ctx context.Context, id string) (wire.Transaction, error) {
	shard, err := c.home(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	return at(ctx, c, shard, "heartbeat", id, doHeartbeat)
}

// PutService registers a service, or replaces its endpoints and limits.
func (c *Cluster) PutService(ctx context.Context, s wire.ServiceSpec) (wire.Service, error) {
	if err := c.StillNeeded(ctx, &s); err != nil {
		return wire.Service{}, err
	}
	v, err := at(ctx, c, 0, registrationCall(&s), s, doPutService)
	return c.Whole(ctx, v, err)
}

// DeleteService drains a service and removes it.
func (c *Cluster) DeleteService(ctx context.Context, name string) (wire.Service, error) {
	v, err := at(ctx, c, 0, "delete-service", name, doDeleteService)
	return c.Whole(ctx, v, err)
}

// registrationsTimeout is the timeout for Registrations.
const registrationsTimeout = 2 * time.Second

// Registrations fetches a fingerprint of each service's registration from the leader of shard 0.
func (c *Cluster) Registrations(ctx context.Context, services []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, registrationsTimeout)
	defer cancel()
	return at(ctx, c, 0, "registrations", services, doRegistrations)
}

// ServicesAt implements driver.Parts.
func (c *Cluster) ServicesAt(ctx context.Context, name string) ([]wire.Service, error) {
	return at(ctx, c, 0, "services", name, doServices)
}

// TransactionsAt implements driver.Parts.
func (c *Cluster) TransactionsAt(ctx context.Context, shard uint32, q wire.ListQuery) ([]wire.Transaction, error) {
	return filteredPage(q, func(q wire.ListQuery) ([]wire.Transaction, error) {
		return at(ctx, c, shard, listCall(q.State), listing{shard, q}, doTransactions)
	})
}

// filteredPage returns one shard's part of a listing. It applies the filters of q again and fetches further
// pages as needed, because an older leader ignores the age, reason and hazard filters.
func filteredPage(q wire.ListQuery, fetch func(wire.ListQuery) ([]wire.Transaction, error)) (list []wire.Transaction, _ error) {
	const largestPage = 1000
	for size := q.PageSize; ; q.PageSize = min(2*q.PageSize, largestPage) {
		part, err := fetch(q)
		if err != nil {
			return nil, err
		}
		now := time.Now()
		for i := range part {
			if len(list) <= size && q.Admits(&part[i], now) {
				list = append(list, part[i])
			}
		}
		if len(list) > size || len(part) <= q.PageSize {
			return list, nil
		}
		q.PageToken = part[len(part)-1].ID
	}
}

// LocksAt implements driver.Parts.
func (c *Cluster) LocksAt(ctx context.Context, shard uint32, q wire.LockQuery) ([]wire.Lock, error) {
	return at(ctx, c, shard, "locks", lockListing{shard, q}, doLocks)
}

// DeadlocksAt implements driver.Parts.
func (c *Cluster) DeadlocksAt(ctx context.Context, shard uint32) ([]wire.Deadlock, error) {
	return at(ctx, c, shard, "deadlocks", shard, doDeadlocks)
}

// OpenAt implements driver.Parts.
func (c *Cluster) OpenAt(ctx context.Context, shard uint32, services []string) ([]wire.Use, error) {
	return at(ctx, c, shard, "open", openAt{shard, services, true}, doOpen)
}

// HeldAt implements driver.Parts.
func (c *Cluster) HeldAt(ctx context.Context, shard uint32, id string) ([]string, error) {
	return at(ctx, c, shard, "held", heldAt{shard, id}, doHeld)
}

// WakeAt implements driver.Parts.
func (c *Cluster) WakeAt(ctx context.Context, shard uint32, service string, idle bool) (wire.Waking, error) {
	return at(ctx, c, shard, "wake", wake{shard, service, idle}, doWake)
}
