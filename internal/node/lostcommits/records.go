package lostcommits

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// readTimeout bounds ReadRecords. It is shorter than an agent's wait for the ruling on an orphan.
const readTimeout = 6 * time.Second

// RecordRef names a record.
type RecordRef struct {
	ID      txnid.ID
	Branch  uint32    // or evidence.LocalCommit
	Decided time.Time // zero if it is not known
	Listed  time.Time // when the transaction entered the recovery list; zero if that is not known
}

// reading is what a service has reported about one record.
type reading struct {
	outcome    rm.Outcome
	watermarks []evidence.Watermark
	assumed    bool // the service reports no watermarks, so these are the highest that it can have
	unread     bool // the service cannot report such a record
}

// ReadRecords returns what a service's database holds now. It changes nothing there, and any node may call it.
func (v *Verifier) ReadRecords(ctx context.Context, service *txn.Service, wanted []RecordRef) ([]evidence.State, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var states []evidence.State
	for some := range slices.Chunk(wanted, evidence.MaxBranches) {
		readings, err := v.read(ctx, service, some)
		if err != nil {
			return nil, err
		}
		for i, w := range some {
			states = append(states, stateOf(service, w, readings[i]))
		}
	}
	return states, nil
}

// ReadOperations returns evidence.Report.Operations for up to evidence.MaxBranches records, or nil if no instance reports them.
func (v *Verifier) ReadOperations(ctx context.Context, service *txn.Service, wanted []RecordRef) [][]json.RawMessage {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	q := requestFor(wanted)
	q.Operations = true
	reports, _ := v.readAtOnce(ctx, service, instancesWithStatus(service), q) // the advice holds without the operations
	for _, r := range reports {
		if len(r.Operations) == len(wanted) {
			return r.Operations
		}
	}
	return nil
}

func requestFor(wanted []RecordRef) (q evidence.Request) {
	for _, w := range wanted {
		q.Branches = append(q.Branches, evidence.Branch{Transaction: w.ID.String(), Branch: w.Branch})
	}
	return q
}

func (v *Verifier) read(ctx context.Context, service *txn.Service, wanted []RecordRef) ([]reading, error) {
	instances := CheckingInstances(service)
	knowsMarks := len(instances) > 0
	if !knowsMarks {
		instances = instancesWithStatus(service)
	}
	if len(instances) == 0 {
		return slices.Repeat([]reading{{unread: true}}, len(wanted)), nil
	}
	reports, err := v.readAtOnce(ctx, service, instances, requestFor(wanted))
	switch {
	case len(reports) == 0 && err != nil:
		return nil, err
	case len(reports) == 0:
		return v.readWithStatusCalls(ctx, service, wanted)
	case slices.ContainsFunc(reports, func(r evidence.Report) bool { return r.Run != reports[0].Run }):
		return nil, errSplit
	}
	readings := make([]reading, len(wanted))
	for i, text := range reports[0].Outcomes {
		outcome, known := rm.ParseOutcome(text)
		if !known {
			return nil, errors.New("the service reports an unknown outcome")
		}
		readings[i] = reading{outcome: outcome, watermarks: reports[0].Watermarks}
		readings[i].unread = wanted[i].Branch == evidence.LocalCommit && !knowsMarks
	}
	return readings, nil
}

// readAtOnce returns the reports of the instances that send one, and the error of one that has failed. It calls all instances at
// once, so that one that hangs cannot use up the time.
func (v *Verifier) readAtOnce(
	ctx context.Context, service *txn.Service, instances []string, q evidence.Request,
) ([]evidence.Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reports, errs := make([]evidence.Report, len(instances)), make([]error, len(instances))
	var calls sync.WaitGroup
	for i, instance := range instances {
		calls.Go(func() {
			if reports[i], errs[i] = readEvidence(ctx, v.coordinator, service, []string{instance}, q); reports[i].Run != "" {
				time.AfterFunc(markGrace, cancel) // a restored registry may still list the instances of lost machines
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(reports, func(r evidence.Report) bool { return r.Run == "" }), cmp.Or(errs...)
}

// readWithStatusCalls is for a service that responds only to ordinary status calls, which do not know local commits.
func (v *Verifier) readWithStatusCalls(ctx context.Context, service *txn.Service, wanted []RecordRef) ([]reading, error) {
	c := &comparison{coordinator: v.coordinator, service: service}
	readings := slices.Repeat([]reading{{unread: true}}, len(wanted))
	for shard := range c.coordinator.Shards() {
		var commits []commit
		var places []int
		for i, w := range wanted {
			if w.Branch != evidence.LocalCommit && w.ID.Shard(c.coordinator.Shards()) == shard {
				commits, places = append(commits, commit{id: w.ID, branch: w.Branch}), append(places, i)
			}
		}
		if len(commits) == 0 {
			continue
		}
		watermarks, err := c.readSingly(ctx, shard, commits)
		if err != nil {
			return nil, err
		}
		for i, at := range places {
			readings[at] = reading{outcome: commits[i].outcome, watermarks: watermarks, assumed: true}
		}
	}
	return readings, nil
}

// stateOf interprets a reading. The list of lost commits matters because it outlasts the watermark that proved the loss.
func stateOf(service *txn.Service, w RecordRef, r reading) evidence.State {
	stored, below := &service.Verification, isBelow(w.ID, r.watermarks)
	otherData := !w.Decided.IsZero() && w.Decided.Before(unixMs(service.RegisteredMs)) // the name may have belonged to it
	switch {
	case r.outcome == rm.OutcomeCommitted:
		return evidence.Committed
	case r.outcome == rm.OutcomePrepared:
		return evidence.Prepared
	case stored.IsResolved(w.ID):
		return evidence.Resolved
	case r.outcome == rm.OutcomeRolledBack:
		return evidence.RolledBack
	case !r.unread && !below && !otherData && !belowAfterResharding(w.ID, r.watermarks):
		return evidence.Absent
	case stored.IsLost(w.ID) && !stored.IsAborted(w.ID):
		return evidence.Lost
	case !r.unread && below && !r.assumed && !cleanedSinceListed(w, r.watermarks):
		return evidence.CleanedUp
	}
	return evidence.Unverifiable
}

// cleanedSinceListed reports whether the clean-up may have continued while the transaction was in question. It may then have
// deleted the record of a cancel, so the watermark no longer proves that the branch has ended as decided.
func cleanedSinceListed(w RecordRef, watermarks []evidence.Watermark) bool {
	raisedSince := func(m evidence.Watermark) bool {
		return isBelow(w.ID, []evidence.Watermark{m}) && txnid.Floor(uint64(w.Listed.UnixMilli())).String() < m.Below
	}
	return !w.Listed.IsZero() && (time.Since(w.Listed) >= RecoveryTime || slices.ContainsFunc(watermarks, raisedSince))
}

// belowAfterResharding reports whether another shard's watermark may have deleted a record, because the number of shards has changed.
func belowAfterResharding(id txnid.ID, watermarks []evidence.Watermark) bool {
	return slices.ContainsFunc(watermarks, func(w evidence.Watermark) bool { return w.Shards != watermarks[0].Shards }) &&
		slices.ContainsFunc(watermarks, func(w evidence.Watermark) bool { return id.String() < w.Below })
}

func instancesWithStatus(service *txn.Service) (names []string) {
	for _, instance := range service.EachInstance() {
		if instance.StatusURL != "" {
			names = append(names, cmp.Or(instance.Instance, wire.Nameless))
		}
	}
	return names
}
