package driver

import (
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// minGrowthWindow keeps the first few calls from being taken for a high rate.
const minGrowthWindow = 10 * time.Second

// growth counts the records that a service has been given since one of its watermarks fell behind.
type growth struct {
	since   time.Time
	records int
}

// heldCleanups has the services whose latest call carried a watermark behind the shard's. It belongs to one term.
type heldCleanups struct {
	term      uint64
	byService map[string]*[recordKinds]growth
}

// keepsRecords reports whether a service is known to keep a record of each call. Of the brokers' agents, only Kafka's
// keeps records. It is recognized as the only one that registers as exclusive.
func keepsRecords(v *txn.Service) bool {
	return v.OwnWatermark || v.Identity != "" && (v.Broker == "" || v.Exclusive)
}

// behind returns how far a service's watermark is behind the shard's.
func behind(st *txn.State, forgotten txnid.ID) time.Duration {
	if forgotten.IsZero() || forgotten.UnixMs() > st.Watermark() {
		return 0
	}
	return time.Duration(st.Watermark()+1-forgotten.UnixMs()) * time.Millisecond
}

// countGrowth notes a call to v, and the watermark that it carries.
func (r *runner) countGrowth(v *txn.Service, c *shard.Call, forgotten txnid.ID) {
	if c.Failures > 0 || c.Phase != shard.PhasePrepare && c.Phase != shard.PhaseDo {
		return // it adds no record
	}
	held := &r.heldCleanups
	if held.term != c.Term {
		*held = heldCleanups{term: c.Term, byService: map[string]*[recordKinds]growth{}}
	}
	kinds := held.byService[v.Name]
	if behind(r.sh.State(), forgotten) == 0 || !keepsRecords(v) {
		if kinds != nil {
			kinds[recordsOf(c)] = growth{}
		}
		return
	}
	if kinds == nil {
		kinds = new([recordKinds]growth)
		held.byService[v.Name] = kinds
	}
	g := &kinds[recordsOf(c)]
	if g.records == 0 {
		g.since = time.Now()
	}
	g.records++
}

// heldCleanup describes what holds back a service's clean-up in this shard. It must run on the shard's loop.
func (r *runner) heldCleanup(service string) (out wire.HeldCleanup) {
	st := r.sh.State()
	kinds := r.heldCleanups.byService[service]
	e := r.d.registry.Load().find(service)
	if kinds == nil || e == nil || r.heldCleanups.term != st.Term() {
		return out
	}
	for kind := range recordKinds {
		g := kinds[kind]
		if g.records == 0 {
			continue
		}
		own := st.ForgottenActions(service)
		if kind == ofBranches {
			own = st.ForgottenAt(service)
		}
		holder := r.forgotten(e.service, kind, own)
		lag := behind(st, holder.From)
		if lag == 0 || st.Get(holder.From) == nil { // the cached bound may outlive its transaction
			continue
		}
		perSecond := float64(g.records) / max(time.Since(g.since), minGrowthWindow).Seconds()
		out.Add(wire.HeldCleanup{
			Transaction: holder.From.String(), WaitsAt: holder.Service, Behind: lag,
			Records: int(perSecond * lag.Seconds()), RecordsPerDay: int(perSecond * (24 * time.Hour).Seconds()),
		})
	}
	return out
}
