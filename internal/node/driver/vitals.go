package driver

import (
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// recentEvents holds sliding windows of recent events, for the node's health report (wire.Vitals). The Prometheus counters
// cannot serve that purpose, since a counter does not show when it increased.
type recentEvents struct {
	begun              time.Time
	writes             windowCounter[time.Duration]
	rejections, noKeys windowCounter[string]
	overloads          windowCounter[wire.Overload] // Rejected is 0 in the keys; AddVitals fills it in from the counts
}

func (e *recentEvents) now() time.Duration { return time.Since(e.begun) }

func (e *recentEvents) noteOverload(n *shard.Notice) {
	if slices.Contains(overloadReasons, n.Reason) && n.Text != "" {
		e.overloads.add(e.now(), wire.Overload{Cause: n.Text, Service: n.Service, Identity: n.Owner})
	}
}

// overloadReasons are the rejection reasons that mean the node has reached a limit.
var overloadReasons = []reason.Code{reason.Overloaded, reason.OutboxFull, reason.TooManyWaiters}

// Rejected observes a request that the API rejected.
func (m *Metrics) Rejected(why reason.Code) {
	if slices.Contains(overloadReasons, why) {
		m.overloads.WithLabelValues(string(why)).Inc()
		m.recent.rejections.add(m.recent.now(), string(why))
	}
}

// queueReporter is implemented by an rm.Caller that notices when calls queue inside a service.
type queueReporter interface {
	Queueing(recent time.Duration) map[string]int
}

// AddVitals adds this node's measurements to v. It does not wait for any shard.
func (d *Driver) AddVitals(v *wire.Vitals) {
	v.Started, v.MaxKeyWaiters, v.MaxOutboxActions = d.started, d.cfg.Shard.MaxKeyWaiters, d.cfg.Shard.MaxOutboxActions
	for i := range v.Shards {
		h := d.Shard(v.Shards[i].Shard)
		v.Shards[i].Open, v.Shards[i].Hazards = h.Open, h.Hazards
	}
	d.addClockVitals(v)
	v.History = d.archiveStatus()
	swept := d.SweepReport()
	v.Orphans, v.OrphanCounts, v.SweepErrors = swept.Orphans, swept.Counts, swept.Errors
	v.Problems, v.StarvedChecks, v.CleanupErrors = d.problems(swept.Problems), swept.Starved, swept.CleanupErrors
	v.DatabaseProblems, v.VerifyErrors = d.verifier.Report()
	v.OversizedPools, v.DroppedFields = d.oversizedPools(), d.dropped.report()
	if q, ok := d.caller.(queueReporter); ok {
		v.Queueing = q.Queueing(wire.RecentWindow)
	}
	if d.metrics == nil {
		return
	}
	l, known := &d.metrics.recent, d.registry.Load()
	addLogWrites(v, l.writes.counts(l.now()))
	v.Rejections, v.NoKeys = l.rejections.counts(l.now()), l.noKeys.counts(l.now())
	for o, n := range l.overloads.counts(l.now()) {
		o.Rejected = n
		v.Overloads = append(v.Overloads, o)
	}
	maps.DeleteFunc(v.NoKeys, func(service string, _ int) bool { return known.find(service) == nil })
}
