package driver

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/sweep"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/orphan"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// After a restore or a rebind, a mark may be the only record of a decision. So whatever ends an orphan calls CheckOrphan
// first: the node's sweep, the API's rollback, and through the API the agents' sweep, finish and rebind.

// orphanCheckTimeout covers the attempts at all instances. It is shorter than an agent's wait for the response.
const orphanCheckTimeout = 6 * time.Second

const (
	clusterPaused = "the cluster is paused"
	silentEarlier = "it did not respond to an earlier check"
)

// CheckOrphan returns what the deciding database allows for the prepared branches of a transaction. There is no ruling if
// this cluster runs the transaction or has decided it, because it then calls the check itself. The exception is a commit whose
// mark may since have been lost. Any node may call it.
//
// The transaction may begin meanwhile. That is safe, because a check's yes or no is permanent: the transaction's own
// check will get the same result.
func (d *Driver) CheckOrphan(ctx context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	id, err := parseID(q.ID)
	if err != nil {
		return wire.OrphanCheck{}, err
	}
	t, err := d.sweeping.Transaction(ctx, q.ID)
	state, err := sweep.StateOf(&t, err)
	if err != nil {
		return wire.OrphanCheck{}, err
	}
	if !sweep.Inconclusive(state, &t) {
		return wire.OrphanCheck{Ruling: localcommit.NoRuling}, nil
	}
	if state == orphan.Committed {
		return d.verifyMark(ctx, id, &t, q.Skip), nil
	}
	if q.DecidedBy != "" {
		return d.runCheck(ctx, id, q), nil
	}
	check := d.lookForMark(ctx, id, q.Skip)
	if check.Error != "" && state != orphan.Expired && state != orphan.Restored && d.predatesRestart(id) {
		// A sweep would roll the branch back before the deciding agent has even found the restored cluster.
		check.Ruling, check.Cause = localcommit.MustWait, wire.OrphanUnchecked
	}
	return check, nil
}

// verifyMark rules on a branch of a committed transaction. It only reads: a check would replace a lost mark with a row that says no.
func (d *Driver) verifyMark(ctx context.Context, id txnid.ID, t *wire.Transaction, skip []string) wire.OrphanCheck {
	decider := t.LocalCheck().Service
	states, err := []evidence.State{evidence.Unverifiable}, error(nil) // unless the service is still registered
	if e := d.registry.Load().find(decider); e != nil && slices.Contains(skip, decider) {
		err = errors.New(silentEarlier)
	} else if e != nil {
		states, err = d.readRecords(ctx, e.service, []lostcommits.Wanted{{ID: id, Branch: evidence.LocalCommit, Decided: t.Decided}})
	}
	if err != nil {
		return wire.OrphanCheck{
			Ruling: orphan.RulingAfterCommit(evidence.NoResponse), Cause: wire.OrphanUnchecked, Service: decider, Silent: []string{decider},
			Error: rm.Printable(err.Error(), rm.MaxReasonBytes),
		}
	}
	check := wire.OrphanCheck{Ruling: orphan.RulingAfterCommit(states[0]), Service: decider}
	if check.Ruling == localcommit.MarkLost {
		check.Cause = wire.OrphanMarkLost
	} else if check.Ruling == localcommit.MustWait {
		check.Cause = wire.OrphanMarkForgotten
	}
	return check
}

// runCheck rules on a branch that names its deciding service.
func (d *Driver) runCheck(ctx context.Context, id txnid.ID, q wire.OrphanQuery) wire.OrphanCheck {
	found, err := d.callCheck(ctx, id, q)
	check := wire.OrphanCheck{Ruling: localcommit.Rule(true, found), Service: q.DecidedBy}
	switch found {
	case localcommit.Committed:
		check.Cause = wire.OrphanMarked
	case localcommit.RolledBack:
		check.Cause = wire.OrphanUnmarked
	case localcommit.Open:
		check.Cause = wire.OrphanMarkOpen
	case localcommit.Forgotten:
		check.Cause = wire.OrphanMarkForgotten
	default:
		check.Cause, check.Silent = wire.OrphanUnchecked, []string{q.DecidedBy}
		check.Error = rm.Printable(err.Error(), rm.MaxReasonBytes)
	}
	return check
}

// callCheck returns one of the results of a check, or else an error.
func (d *Driver) callCheck(ctx context.Context, id txnid.ID, q wire.OrphanQuery) (localcommit.Result, error) {
	e := d.registry.Load().find(q.DecidedBy)
	switch {
	case d.Shard(0).Held:
		return "", errors.New(clusterPaused)
	case e == nil:
		return "", errors.New("it is not registered")
	case checkAction(e.service) == "":
		return "", errors.New("it cannot check a local commit")
	case slices.Contains(q.Skip, q.DecidedBy):
		return "", errors.New(silentEarlier)
	}
	var failure error
	instances := lostcommits.CheckingInstances(e.service)
	for failures := range uint32(max(len(instances), 1)) {
		attempt, cancel := context.WithTimeout(ctx, orphanCheckTimeout/time.Duration(max(len(instances), 1)))
		r, err := d.callService(attempt, &rm.Call{
			Phase: rm.Do, Action: checkAction(e.service), Operations: [][]byte{localcommit.Request{}.Encode()},
			Service: q.DecidedBy, Generation: e.service.Generation, Only: instances, Failures: failures,
			Txn: id, Branch: 1, Attempt: failures + 1, Shard: id.Shard(d.cfg.Shards), Shards: d.cfg.Shards,
		})
		cancel()
		if err == nil && r.Kind == rm.Executed && len(r.Results) == 1 && localcommit.Result(r.Results[0]).Valid() {
			return localcommit.Result(r.Results[0]), nil
		}
		if failure = err; err == nil {
			failure = errors.New(notACheck)
		}
	}
	return "", failure
}

// lookForMark rules on a branch that names no deciding service. It only reads, in all databases but those to skip.
func (d *Driver) lookForMark(ctx context.Context, id txnid.ID, skip []string) wire.OrphanCheck {
	if d.Shard(0).Held {
		return wire.OrphanCheck{Ruling: localcommit.NoRuling, Error: clusterPaused}
	}
	var services []*txn.Service
	for name, e := range d.registry.Load().byName.Scan {
		if !slices.Contains(skip, name) {
			services = append(services, e.service)
		}
	}
	marked, silent := d.verifier.FindMark(ctx, services, id)
	if marked != "" {
		return wire.OrphanCheck{Ruling: localcommit.Rule(false, localcommit.Committed), Cause: wire.OrphanMarked, Service: marked}
	}
	check := wire.OrphanCheck{Ruling: localcommit.Rule(false, ""), Silent: append(silent, skip...)}
	if len(check.Silent) > 0 {
		check.Error = "no response from " + rm.Printable(strings.Join(check.Silent, ", "), txn.MaxMessageBytes)
	}
	return check
}

// predatesRestart reports whether an id may be older than the moment when this cluster resumed after a restore. The old cluster
// may have run it, even if it is younger than the restore itself.
func (d *Driver) predatesRestart(id txnid.ID) bool {
	restartedMs := max(d.runners[0].restartedMs.Load(), d.home(id).restartedMs.Load())
	return restartedMs != 0 && id.UnixMs() < restartedMs+d.cfg.Shard.MaxIDAheadMs // its client's clock may be ahead
}

// checkBeforeRollback looks for a mark only if another cluster may have run the id, so an ordinary rollback waits for
// no lookup. After a rebind, the other cluster's marks can be only at the services that registered here after the id
// was created. The result is nil if nothing was looked up.
func (d *Driver) checkBeforeRollback(ctx context.Context, id txnid.ID) (*wire.OrphanCheck, error) {
	registry, q := d.registry.Load(), wire.OrphanQuery{ID: id.String()}
	restored, rebound := d.predatesRestart(id), false
	for _, e := range registry.byName.Scan {
		rebound = rebound || e.service.RegisteredMs > id.UnixMs() && checkAction(e.service) != ""
	}
	if !restored && !rebound || d.beganHere(ctx, id) {
		return nil, nil
	}
	for name, e := range registry.byName.Scan {
		if !restored && e.service.RegisteredMs <= id.UnixMs() {
			q.Skip = append(q.Skip, name)
		}
	}
	check, err := d.CheckOrphan(ctx, q)
	if err != nil || !restored && check.Ruling != localcommit.MustCommit {
		return nil, err
	}
	return &check, nil
}

// beganHere reports whether this cluster runs or has decided a transaction, so that no mark can overrule it. Unlike a lookup,
// it takes no place among the waiting requests, so overload does not keep an open transaction from being rolled back.
func (d *Driver) beganHere(ctx context.Context, id txnid.ID) bool {
	began := false
	err := d.home(id).run(ctx, func(sh *shard.Shard) {
		t := sh.State().Get(id)
		began = t != nil && !t.NeverBegun && !t.Restored && (!t.Status.Decided() || len(t.Branches) > 0)
	})
	return err == nil && began
}

// explainExpiry adds to the rejection of an expired id what is known about its mark. check is that of checkBeforeRollback.
func (d *Driver) explainExpiry(ctx context.Context, id txnid.ID, expired *reason.Error, check *wire.OrphanCheck) *reason.Error {
	if check == nil {
		check = new(d.lookForMark(ctx, id, nil))
	}
	if check.Ruling == localcommit.MustCommit {
		return committedLocally(id, check.Service)
	}
	if check.Error == "" {
		return expired
	}
	noted := *expired
	noted.Details = map[string]string{localcommit.UncheckedDetail: check.Error}
	maps.Copy(noted.Details, expired.Details)
	return &noted
}

func committedLocally(id txnid.ID, service string) *reason.Error {
	return reason.New(reason.AlreadyCommitted, "commit its remaining branches with: assent agent finish",
		"transaction %s is committed in the database of service %q", id, service)
}

// markUnchecked rejects a request that could abort an id while the database that may have committed it is silent.
func markUnchecked(id txnid.ID, service string) *reason.Error {
	err := flow.DeciderDown.RejectFor(flow.User{Service: service}, service)
	err.Message += ", and transaction " + id.String() + " may have committed there before the restore"
	return err
}
