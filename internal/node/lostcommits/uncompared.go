package lostcommits

import (
	"context"
	"slices"
	"sync"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/evidence"
)

// Uncompared returns the watched services whose losses may not be listed yet: those that do not respond, and those that await their
// first comparison since a restore or a failover. It probes each, because the latest check may precede the restore.
func (v *Verifier) Uncompared(ctx context.Context, clusterRestored bool) (silent, waiting []string) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var mu sync.Mutex
	var probes sync.WaitGroup
	slots := make(chan struct{}, maxRunning)
	for _, service := range v.coordinator.Services() {
		if service.Verification.Run == "" {
			continue
		}
		slots <- struct{}{}
		probes.Go(func() {
			defer func() { <-slots }()
			reports, err := v.readAtOnce(ctx, service, instancesWithStatus(service), evidence.Request{})
			mu.Lock()
			defer mu.Unlock()
			if len(reports) == 0 && err != nil {
				silent = append(silent, service.Name)
			} else if v.awaitsComparison(service, reports, clusterRestored) {
				waiting = append(waiting, service.Name)
			}
		})
	}
	probes.Wait()
	slices.Sort(silent)
	slices.Sort(waiting)
	return silent, waiting
}

func (v *Verifier) awaitsComparison(service *txn.Service, reports []evidence.Report, clusterRestored bool) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.entry(service)
	searched := e.searched || !e.nextSearch.IsZero() || slices.Contains(e.comparison.Unverified, marksUnlisted)
	if clusterRestored && !searched && len(CheckingInstances(service)) > 0 {
		return true
	}
	run := service.Verification.Run
	return slices.ContainsFunc(reports, func(r evidence.Report) bool { return r.Run != run && pausedRun(r.Run) != run && r.Run != e.run })
}
