package recovery

import (
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// lookupsPerRound limits the lost commits that one call of Needed.Services looks up. The next call continues.
const lookupsPerRound = 2000

// incidentGap is how long a service must list no recent orphan before its next one counts as a new incident.
const incidentGap = time.Hour

// Needed finds the services whose records the list needs. Its zero value is ready to use.
type Needed struct {
	byService map[string]lookedUp
	incidents map[string]incident // by the service that lists the orphans
}

// incident is a period in which a service has kept listing recent orphans.
type incident struct{ began, lastSeen time.Time }

// lookedUp has the services that take part in the first few of one service's lost commits.
type lookedUp struct {
	ids      []txnid.ID
	services map[string]bool
}

// Services returns the services of the entries that are younger than lostcommits.RecoveryTime. It calls no service.
func (n *Needed) Services(ctx context.Context, s *Source) (services map[string]bool, complete bool) {
	services, complete = map[string]bool{}, true
	recent := func(ms uint64) bool { return time.Since(time.UnixMilli(int64(ms))) < lostcommits.RecoveryTime }
	add := func(to map[string]bool, id txnid.ID, l entryCauses) bool {
		e, err := s.entry(ctx, id, l)
		for _, r := range e.Records {
			to[r.Service] = true
		}
		complete = complete && err == nil
		return err == nil
	}
	for q, more := (wire.ListQuery{State: wire.ListHazard, PageSize: entriesPerPage}), true; more; more = q.PageToken != "" {
		page, err := s.Transactions(ctx, q)
		complete, q.PageToken = complete && err == nil, page.NextPageToken
		for i := range page.Transactions {
			if t := &page.Transactions[i]; Covers(t) && (t.Ended.IsZero() || time.Since(t.Ended) < lostcommits.RecoveryTime) {
				add(services, txnid.ID{}, entryCauses{hazard: t})
			}
		}
	}
	maps.DeleteFunc(n.incidents, func(_ string, i incident) bool { return time.Since(i.lastSeen) >= incidentGap })
	unrecorded := false
	for id, o := range n.recentOrphans(s.Sweep.Orphans) {
		add(services, id, entryCauses{orphans: []wire.Orphan{o}})
		unrecorded = unrecorded || o.Cause == wire.OrphanUnrecorded
	}
	if unrecorded { // the log cannot name the transaction's other services, so any of them may have the only proof of its commit
		for _, service := range s.Services {
			services[service.Name] = true
		}
	}
	earlier, lookups := n.byService, 0
	n.byService = map[string]lookedUp{}
	for _, service := range s.Services {
		v, done := &service.Verification, earlier[service.Name]
		if !recent(v.SinceMs) {
			continue
		}
		if done.services == nil || !slices.Equal(done.ids, v.Lost[:min(len(done.ids), len(v.Lost))]) {
			done = lookedUp{services: map[string]bool{}}
		}
		for _, id := range v.Lost[len(done.ids):] {
			if !v.IsUnknown(id) { // otherwise only its mark is known, which a restored cluster never deletes
				if lookups++; lookups > lookupsPerRound || !add(done.services, id, entryCauses{}) {
					complete = false
					break
				}
			}
			done.ids = v.Lost[:len(done.ids)+1]
		}
		n.byService[service.Name] = done
		maps.Copy(services, done.services)
	}
	return services, complete
}

// recentOrphans yields the orphans that hold back the clean-up. The service chooses the ids that it lists, so their timestamps
// alone would not bound the pause. All orphans of one incident therefore share one lostcommits.RecoveryTime. Incidents are
// not stored, so a new leader counts that time afresh.
//
// An id from the future needs no pause yet, because no watermark can reach it.
func (n *Needed) recentOrphans(orphans []wire.Orphan) iter.Seq2[txnid.ID, wire.Orphan] {
	const maxAhead = txn.MaxIDAheadMs * time.Millisecond
	return func(yield func(txnid.ID, wire.Orphan) bool) {
		for _, o := range orphans {
			id, err := txnid.Parse(o.Transaction)
			age := time.Since(time.UnixMilli(int64(id.UnixMs())))
			if err != nil || !CoversOrphan(o.Cause) || age < -maxAhead || age >= lostcommits.RecoveryTime {
				continue
			}
			if n.noteIncident(o.Service) < lostcommits.RecoveryTime && !yield(id, o) {
				return
			}
		}
	}
}

// noteIncident records that a service lists a recent orphan, and returns for how long it has kept doing so.
func (n *Needed) noteIncident(service string) time.Duration {
	now := time.Now()
	current, ongoing := n.incidents[service]
	if !ongoing {
		current.began = now
	}
	current.lastSeen = now
	if n.incidents == nil {
		n.incidents = map[string]incident{}
	}
	n.incidents[service] = current
	return now.Sub(current.began)
}
