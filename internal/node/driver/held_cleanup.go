package driver

import (
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// minGrowthWindow is the shortest period over which the growth rate of a service's records is averaged. Without it, the
// first few calls would look like a high rate.
const minGrowthWindow = 10 * time.Second

// growth counts the records that calls have added at a service since an old transaction began to block the service's
// clean-up. The count is used to estimate how many old records the service cannot delete.
type growth struct {
	since   time.Time
	records int
}

func (g *growth) count() {
	if g.records == 0 {
		g.since = time.Now()
	}
	g.records++
}

func (g *growth) perSecond() float64 {
	return float64(g.records) / max(time.Since(g.since), minGrowthWindow).Seconds()
}

func (g *growth) perDay() int { return int(g.perSecond() * (24 * time.Hour).Seconds()) }

// heldCleanups tracks the services that cannot delete their old records yet, because their watermark lags behind the
// shard's, or because package lostcommits has paused their clean-up. It is reset when the Raft term changes.
type heldCleanups struct {
	term      uint64
	byService map[string]*[recordKinds]growth
	paused    map[string]growth // by service; a pause affects all kinds of records
}

// keepsRecords reports whether a service is known to store a record of each call. Among the agents for message brokers,
// only the Kafka agent does. It is also the only broker agent that registers as exclusive, so Exclusive identifies it.
func keepsRecords(v *txn.Service) bool {
	return v.OwnWatermark || v.Identity != "" && (v.Broker == "" || v.Exclusive)
}

// cleanupLag returns by how much time a service's clean-up lags. It compares the timestamp of forgotten, the id below which
// the service may delete its records, with the time up to which the shard has expired ids.
func cleanupLag(st *txn.State, forgotten txnid.ID) time.Duration {
	if forgotten.IsZero() || forgotten.UnixMs() > st.Watermark() {
		return 0
	}
	return time.Duration(st.Watermark()+1-forgotten.UnixMs()) * time.Millisecond
}

// countGrowth counts the record that call c adds at service v, if an old transaction or a pause is blocking the
// service's clean-up. Otherwise it resets the count. forgotten is the id below which the service may delete its records.
func (r *runner) countGrowth(v *txn.Service, c *shard.Call, forgotten txnid.ID) {
	if c.Failures > 0 || c.Phase != shard.PhasePrepare && c.Phase != shard.PhaseDo {
		return // only the first attempt of a prepare or an action adds a record at the service
	}
	held := &r.heldCleanups
	if held.term != c.Term {
		*held = heldCleanups{term: c.Term, byService: map[string]*[recordKinds]growth{}, paused: map[string]growth{}}
	}
	if lostcommits.StopsCleanup(v.Verification.Run) {
		g := held.paused[v.Name]
		g.count()
		held.paused[v.Name] = g
	} else {
		delete(held.paused, v.Name)
	}
	kinds := held.byService[v.Name]
	if w := r.sh.State().Watermark(); w == 0 || forgotten.UnixMs() > w || !keepsRecords(v) {
		if kinds != nil {
			kinds[recordsOf(c)] = growth{}
		}
		return
	}
	if kinds == nil {
		kinds = new([recordKinds]growth)
		held.byService[v.Name] = kinds
	}
	kinds[recordsOf(c)].count()
}

// heldCleanup reports what keeps a service from deleting its old records of this shard, and estimates how
// many records have piled up. It must run on the shard's loop.
func (r *runner) heldCleanup(service string) wire.HeldCleanup {
	e := r.d.registry.Load().find(service)
	if e == nil || r.heldCleanups.term != r.sh.State().Term() {
		return wire.HeldCleanup{}
	}
	paused, lagging := r.pausedCleanup(e.service), r.laggingCleanup(e.service)
	if paused.Lag > lagging.Lag { // the two keep the same records, so their counts must not be added
		return paused
	}
	return lagging
}

// pausedCleanup reports a pause as a hold that waits at the service itself, and names no transaction.
func (r *runner) pausedCleanup(v *txn.Service) wire.HeldCleanup {
	g := r.heldCleanups.paused[v.Name]
	if g.records == 0 || !lostcommits.StopsCleanup(v.Verification.Run) {
		delete(r.heldCleanups.paused, v.Name)
		return wire.HeldCleanup{}
	}
	return wire.HeldCleanup{WaitsAt: v.Name, Lag: time.Since(g.since), Records: g.records, RecordsPerDay: g.perDay()}
}

// laggingCleanup reports what holds a service's watermark back.
func (r *runner) laggingCleanup(v *txn.Service) (out wire.HeldCleanup) {
	st, service := r.sh.State(), v.Name
	kinds := r.heldCleanups.byService[service]
	if kinds == nil {
		return out
	}
	for kind := range recordKinds {
		g := kinds[kind]
		if g.records == 0 {
			continue
		}
		own := st.ForgottenActions(service)
		if kind == ofBranches {
			own = st.ForgottenBelowAt(service)
		}
		held := r.cleanupHolder(r.forgottenBelow(v, kind, own))
		if held.Lag == 0 {
			continue
		}
		held.Records, held.RecordsPerDay = int(g.perSecond()*held.Lag.Seconds()), g.perDay()
		out.Add(held)
	}
	return out
}

// cleanupHolder names the shard or transaction that keeps a result of forgottenBelow from rising, if there is one.
func (r *runner) cleanupHolder(bound txn.Needed) wire.HeldCleanup {
	st := r.sh.State()
	if at, stalledFor := r.d.stalledShard(); stalledFor > 0 {
		return wire.HeldCleanup{Shard: at, Lag: stalledFor}
	}
	if st.Get(bound.From) == nil && !r.isForeignTransaction(bound.From) { // bound comes from a cache, so its transaction may be gone
		return wire.HeldCleanup{}
	}
	return wire.HeldCleanup{Transaction: bound.From.String(), WaitsAt: bound.Service, Lag: cleanupLag(st, bound.From)}
}
