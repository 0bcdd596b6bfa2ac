package driver

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file translates for transactions with decided_by: the request, the mark and the check's responses.

// checkBranch returns the last branch of a submission with decided_by, without the fields that come from the registry.
// Its digest is zero, unlike that of any operation.
func checkBranch(by *wire.DecidedBy) txn.BeginBranch {
	return txn.BeginBranch{Service: by.Service, Ops: [][]byte{[]byte("null")}, Act: &txn.Action{Kind: txn.Check}}
}

// operationCount returns the number of operations in a submission's record, where the check counts as one.
func operationCount(s *wire.Submission) int {
	if s.DecidedBy != nil {
		return len(s.Operations) + 1
	}
	return len(s.Operations)
}

// addDecider completes the check of a BEGIN, and appends the locks of decided_by to needs.
func (d *Driver) addDecider(reg *registry, s *wire.Submission, b *txn.Begin, needs []lock.Need) ([]lock.Need, *reason.Error) {
	v, err := reg.active(s.DecidedBy.Service)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(v.Actions, func(a txn.ServiceAction) bool { return localcommit.IsCheck(a.Name) })
	if at < 0 || !localcommit.ValidIdentity(v.Identity) {
		return nil, reason.New(reason.CannotDecide,
			"name a current `assent agent postgres` or `assent agent mysql` of the application's database, and check its log",
			"service %q cannot check a local commit", v.Name).About("decided_by.service")
	}
	for i := range s.Operations {
		op := &s.Operations[i]
		other := reg.find(op.Service)
		// Its prepare could wait for a row that the client holds, while the client waits for its vote.
		if op.Action == "" && other != nil && other.service.Identity == v.Identity {
			field := operationRef{id: b.ID, index: i}.String()
			return nil, reason.New(reason.InvalidField, "do that work in the local transaction",
				"%s is at service %q, whose database decides the transaction", field, op.Service).About(field + ".service")
		}
	}
	check := &b.Branches[len(b.Branches)-1]
	check.Generation, check.Version, check.Act.Name = v.Generation, v.Version, v.Actions[at].Name
	b.LocalIdleMs = millis(s.DecidedBy.IdleTimeout, d.cfg.IdleTimeout)
	return d.needs(needs, &wire.Operation{Action: check.Act.Name, Locks: s.DecidedBy.Locks}, v, operationRef{id: b.ID})
}

// reservedAction rejects an agent's check as an ordinary action, which would take any of its results for a success.
func reservedAction(name string) *reason.Error {
	return reason.New(reason.InvalidAction, `submit the transaction with "decided_by" instead`, "action %q only checks local commits", name)
}

// markOf returns the mark that a response carries, or "". v may be nil.
func (d *Driver) markOf(reg *registry, v *shard.View) string {
	if v == nil || v.MarkToken == "" {
		return ""
	}
	check := &v.Txn.Branches[v.Txn.LocalCheck()]
	e := reg.find(check.Service)
	if e == nil || !localcommit.ValidIdentity(e.service.Identity) {
		return ""
	}
	scope := localcommit.Scope(check.Service, v.MarkToken)
	if e.service.OwnWatermark { // no instance is an agent of 0.6.0, which would never delete the mark
		scope = localcommit.OwnScope(check.Service, v.MarkToken, d.cluster, e.service.Identity)
	}
	return localcommit.Mark(check.Act.Name, v.Txn.ID.String(), e.service.Identity, scope)
}

// completeLocalCheck adds what an agent needs to delete old marks without hiding lost commits.
func completeLocalCheck(out *rm.Call) {
	out.Operations = [][]byte{localcommit.Request{VerifiedRun: out.VerifiedRun}.Encode()}
}

// readLocalCheck reinterprets the response to a do as that of an agent's check.
func readLocalCheck(done *shard.CallDone) {
	succeeded := done.Answer == shard.Executed && len(done.Results) == 1
	done.Answer = shard.Indefinite
	if !succeeded {
		return
	}
	switch localcommit.Result(done.Results[0]) {
	case localcommit.Committed:
		done.Answer = shard.SaysCommitted
	case localcommit.RolledBack:
		done.Answer = shard.SaysRolledBack
	case localcommit.Forgotten:
		done.Answer = shard.SaysUnknown
	case localcommit.Open:
		done.StillOpen, done.Reason = true, wire.LocalStillOpen
	default:
		done.Reason = "the response is not that of an agent's check"
	}
}

// orCommittedLocally replaces the rejection of an expired id if a database has that transaction's mark. After a restore,
// that row is the only record of a decision that the backup lacks.
func (d *Driver) orCommittedLocally(ctx context.Context, id txnid.ID, expired *reason.Error) *reason.Error {
	unchecked := func(why string) *reason.Error {
		noted := *expired
		noted.Details = map[string]string{localcommit.UncheckedDetail: why}
		maps.Copy(noted.Details, expired.Details)
		return &noted
	}
	if d.Shard(id.Shard(d.cfg.Shards)).Held {
		return unchecked("the cluster is paused")
	}
	var services []*txn.Service
	for _, e := range d.registry.Load().byName.Scan {
		services = append(services, e.service)
	}
	name, silent := d.verifier.FindMark(ctx, services, id)
	if name != "" {
		return committedLocally(id, name)
	}
	if len(silent) > 0 {
		return unchecked("no response from " + rm.Printable(strings.Join(silent, ", "), txn.MaxMessageBytes))
	}
	return expired
}

// checkUnmarkedElsewhere rejects the rollback of a transaction that another cluster has committed locally, in a database
// that was then rebound to this one. Only a service that is younger than the id can have such a mark, so an ordinary
// rollback waits for no lookup.
func (d *Driver) checkUnmarkedElsewhere(ctx context.Context, id txnid.ID) *reason.Error {
	var younger []*txn.Service
	for _, e := range d.registry.Load().byName.Scan {
		if e.service.RegisteredMs > id.UnixMs() {
			younger = append(younger, e.service)
		}
	}
	if len(younger) == 0 {
		return nil
	}
	t, err := d.get(ctx, id, false)
	rejection, rejected := errors.AsType[*reason.Error](err)
	unknown := rejected && rejection.Code == reason.NotFound
	onlyRolledBack := err == nil && len(t.Branches) == 0 // perhaps before the deciding database had registered
	if !unknown && !onlyRolledBack {
		return nil
	}
	if name, _ := d.verifier.FindMark(ctx, younger, id); name != "" {
		return committedLocally(id, name)
	}
	return nil
}

func committedLocally(id txnid.ID, service string) *reason.Error {
	return reason.New(reason.AlreadyCommitted, "commit its remaining branches with: assent agent finish",
		"transaction %s is committed in the database of service %q", id, service)
}
