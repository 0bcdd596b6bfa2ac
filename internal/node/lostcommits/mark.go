package lostcommits

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	markTimeout    = 5 * time.Second        // of one FindMark
	markGrace      = 100 * time.Millisecond // for the other instances, once one has responded
	maxMarkLookups = 64                     // services at a time, of all FindMarks
)

// FindMark returns the name of one of the services whose database has the local commit of a transaction. Otherwise it
// returns those that did not respond. An empty result proves nothing, because the local transaction may still be open.
// Any node may call it.
func (v *Verifier) FindMark(ctx context.Context, services []*txn.Service, id txnid.ID) (marked string, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	services = slices.DeleteFunc(slices.Clone(services), func(s *txn.Service) bool { return len(CheckingInstances(s)) == 0 })
	outcomes := make([]string, len(services))
	var lookups sync.WaitGroup
	for i, service := range services {
		select {
		case v.lookingUp <- struct{}{}:
		case <-ctx.Done():
			continue
		}
		lookups.Go(func() {
			defer func() { <-v.lookingUp }()
			outcomes[i] = v.readMark(ctx, service, id)
		})
	}
	lookups.Wait()
	for i, service := range services {
		switch outcomes[i] {
		case rm.OutcomeCommitted.String():
			return service.Name, nil
		case "":
			silent = append(silent, service.Name)
		}
	}
	return "", silent
}

// readMark returns the outcome of a transaction's mark, or "" if no instance reports it.
func (v *Verifier) readMark(ctx context.Context, service *txn.Service, id txnid.ID) (outcome string) {
	wanted := requestFor([]RecordRef{{ID: id, Branch: evidence.LocalCommit}})
	reports, _ := v.readAtOnce(ctx, service, CheckingInstances(service), wanted) // an instance that fails counts as silent
	for _, r := range reports {
		if outcome = r.Outcomes[0]; outcome == rm.OutcomeCommitted.String() {
			break
		}
	}
	return outcome
}

// CheckingInstances returns the names of the instances that know local commits.
func CheckingInstances(service *txn.Service) (names []string) {
	for _, instance := range service.EachInstance() {
		if slices.ContainsFunc(instance.Actions, func(a txn.ServiceAction) bool { return localcommit.IsCheck(a.Name) }) {
			names = append(names, cmp.Or(instance.Instance, wire.Nameless))
		}
	}
	return names
}
