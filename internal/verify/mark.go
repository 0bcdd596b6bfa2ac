package verify

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/evidence"
	"github.com/assent-tx/assent/internal/localcommit"
	"github.com/assent-tx/assent/internal/rm"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
	"github.com/assent-tx/assent/internal/wire"
)

const (
	markTimeout    = 5 * time.Second // of one FindMark
	maxMarkLookups = 64              // calls at a time, of all FindMarks
)

// FindMark returns the name of one of the services whose database has the local commit of a transaction. Any node may call it.
// An empty result proves nothing, because a service may not respond, and the local transaction may still be open.
func (v *Verifier) FindMark(ctx context.Context, services []*txn.Service, id txnid.ID) string {
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	wanted := []evidence.Branch{{Transaction: id.String(), Branch: evidence.LocalCommit}}
	marked := make([]bool, len(services))
	var calls sync.WaitGroup
	for i, service := range services {
		instances := checkingInstances(service)
		if len(instances) == 0 {
			continue
		}
		select {
		case v.lookingUp <- struct{}{}:
		case <-ctx.Done():
			continue
		}
		calls.Go(func() {
			defer func() { <-v.lookingUp }()
			report, err := readEvidence(ctx, v.coordinator, service, instances, wanted)
			marked[i] = err == nil && slices.Contains(report.Outcomes, rm.OutcomeCommitted.String())
		})
	}
	calls.Wait()
	if at := slices.Index(marked, true); at >= 0 {
		return services[at].Name
	}
	return ""
}

// checkingInstances returns the names of the instances that know local commits.
func checkingInstances(service *txn.Service) (names []string) {
	for _, instance := range service.EachInstance() {
		if slices.ContainsFunc(instance.Actions, func(a txn.ServiceAction) bool { return localcommit.IsCheck(a.Name) }) {
			names = append(names, cmp.Or(instance.Instance, wire.Nameless))
		}
	}
	return names
}
