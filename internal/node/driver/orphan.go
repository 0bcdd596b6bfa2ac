package driver

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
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

// An orphan is a prepared branch that belongs to no open transaction. Its transaction may have been a local commit, which the
// client decided by committing a row (the mark) in its own database. After a restore from a backup, or after a database is
// rebound to a new cluster, the mark may be the only record of that decision. So all code that ends an orphan calls
// CheckOrphan first: the node's sweep, the API's rollback and, through the API, the agents' sweep, finish and rebind.

// orphanCheckTimeout bounds the total time for asking a service's instances whether a client's local commit has
// happened. It is shorter than the time that an agent waits for the response of CheckOrphan.
const orphanCheckTimeout = 6 * time.Second

const (
	clusterPaused = "the cluster is paused"
	silentEarlier = "it did not respond to an earlier check"
)

// CheckOrphan consults the database that decides a local commit, and returns a ruling on the transaction's prepared
// branches, such as commit, roll back or wait. Any node may call CheckOrphan.
//
// There is no ruling if the transaction is open in this cluster or was decided here, because its shard then consults
// the database itself. The exception is a committed transaction, if the database may since have lost the row that
// proves the commit (the mark).
//
// The transaction may begin during the call. That is safe, because a check's yes or no is permanent: the transaction's
// own check will get the same result.
//
// For a joint commit, see checkJoint.
func (d *Driver) CheckOrphan(ctx context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	id, err := parseID(q.ID)
	if err != nil {
		return wire.OrphanCheck{}, err
	}
	if q.IsJoint() {
		return d.checkJoint(ctx, id, q), nil
	}
	t, err := d.sweepHost.Transaction(ctx, q.ID)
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
		// The client may have committed this transaction in its own database before the restore, and some database
		// could not be asked, so wait. Otherwise a sweep could roll the branch back before that database's agent has
		// even connected to the restored cluster.
		check.Ruling, check.Cause = localcommit.MustWait, wire.OrphanUnchecked
	}
	return check, nil
}

// verifyMark decides what to do with a leftover prepared branch of a transaction that the client has committed in its
// own database. The result depends on whether that database still has the row that proves the commit (the mark).
// verifyMark only reads the row. The usual check must not be called, because it records an abort if the row is missing.
func (d *Driver) verifyMark(ctx context.Context, id txnid.ID, t *wire.Transaction, skip []string) wire.OrphanCheck {
	decider := t.LocalCheck().Service
	states, err := []evidence.State{evidence.Unverifiable}, error(nil) // the result if the service is no longer registered
	if e := d.registry.Load().find(decider); e != nil && slices.Contains(skip, decider) {
		err = errors.New(silentEarlier)
	} else if e != nil {
		states, err = d.readRecords(ctx, e.service, []lostcommits.RecordRef{{ID: id, Branch: evidence.LocalCommit, Decided: t.Decided}})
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

// runCheck decides what to do with an orphaned prepared branch, by asking service q.DecidedBy whether the client has
// committed the transaction in that service's database.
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

// callCheck asks service q.DecidedBy whether the client has committed the transaction in that service's database. It
// makes up to one attempt for each instance, and returns either a valid result or an error.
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
	return d.checkAt(ctx, e.service, id, localcommit.Request{})
}

// checkAt sends a check to a service that has one.
func (d *Driver) checkAt(ctx context.Context, service *txn.Service, id txnid.ID, request localcommit.Request) (localcommit.Result, error) {
	var failure error
	instances := lostcommits.CheckingInstances(service)
	for failures := range uint32(max(len(instances), 1)) {
		attempt, cancel := context.WithTimeout(ctx, orphanCheckTimeout/time.Duration(max(len(instances), 1)))
		r, err := d.callService(attempt, &rm.Call{
			Phase: rm.Do, Only: instances, Txn: id, Branch: 1, Shard: id.Shard(d.cfg.Shards),
			Request: dispatch.Request{
				Action: checkAction(service), Operations: [][]byte{request.Encode()}, Service: service.Name,
				Generation: service.Generation, Failures: failures, Attempt: failures + 1,
			},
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

// lookForMark decides what to do with an orphaned prepared branch, if it is not known in which database the client may
// have committed. It searches for the row that proves such a commit (the mark) at all services except those in skip,
// and writes nothing.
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

// predatesRestart reports whether an id may have been created before this cluster resumed work after a restore. The old
// cluster may have run such a transaction, even if the id was created between the restore and the resumption.
func (d *Driver) predatesRestart(id txnid.ID) bool {
	restartedMs := max(d.runners[0].restartedMs.Load(), d.home(id).restartedMs.Load())
	return restartedMs != 0 && id.UnixMs() < restartedMs+d.cfg.Shard.MaxIDAheadMs // the client's clock may have been ahead
}

// checkBeforeRollback searches the services' databases for a row (the mark) which proves that the transaction has
// committed under an earlier cluster. So that an ordinary rollback is not delayed, it searches in only two cases. If
// the id may predate a restore, it searches all services. Otherwise it searches the services that registered after the
// id was created, since their databases may have come from another cluster. The result is nil if there was no search,
// or if the second kind of search found no mark.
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

// beganHere reports whether a transaction is open in this cluster or was decided here, so that nothing an earlier
// cluster did can overrule its state. Unlike Driver.get, it does not count toward the shard's limit on waiting
// requests. An open transaction can therefore be rolled back even under overload.
func (d *Driver) beganHere(ctx context.Context, id txnid.ID) bool {
	began := false
	err := d.home(id).run(ctx, func(sh *shard.Shard) {
		t := sh.State().Get(id)
		began = t != nil && !t.NeverBegun && !t.Restored && (!t.Status.Decided() || len(t.Branches) > 0)
	})
	return err == nil && began
}

// explainExpiry refines the ID_EXPIRED error of a rollback. If a database has a row which proves that the client has
// committed the transaction, the error becomes ALREADY_COMMITTED. If a database could not be searched, the error's
// details say so. check is the result of checkBeforeRollback, and may be nil.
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

// markUnchecked returns the error for a request that could abort a transaction from before a restore, while the
// database in which the transaction may have committed does not respond.
func markUnchecked(id txnid.ID, service string) *reason.Error {
	err := flow.DeciderDown.RejectFor(flow.User{Service: service}, service)
	err.Message += ", and transaction " + id.String() + " may have committed there before the restore"
	return err
}
