package driver

import (
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// lately holds sliding windows of recent events, for the node's health report (wire.Vitals). The Prometheus counters
// cannot serve that purpose, since a counter does not show when it increased.
type lately struct {
	begun            time.Time
	writes           recent[time.Duration]
	refusals, noKeys recent[string]
	overloads        recent[wire.Overload] // Rejected is 0 in the keys; AddVitals fills it in from the counts
}

func (l *lately) now() time.Duration { return time.Since(l.begun) }

func (l *lately) noteOverload(n *shard.Notice) {
	if slices.Contains(overloadReasons, n.Reason) && n.Text != "" {
		l.overloads.add(l.now(), wire.Overload{Cause: n.Text, Service: n.Service, Identity: n.Owner})
	}
}

// overloadReasons are the rejection reasons that mean the node has reached a limit.
var overloadReasons = []reason.Code{reason.Overloaded, reason.OutboxFull, reason.TooManyWaiters}

// Refused observes a request that the API rejected.
func (m *Metrics) Refused(why reason.Code) {
	if slices.Contains(overloadReasons, why) {
		m.overloads.WithLabelValues(string(why)).Inc()
		m.lately.refusals.add(m.lately.now(), string(why))
	}
}

// queueing is implemented by an rm.Caller that notices when calls queue inside a service.
type queueing interface {
	Queueing(lately time.Duration) map[string]int
}

// AddVitals adds this node's measurements to v. It does not wait for any shard.
func (d *Driver) AddVitals(v *wire.Vitals) {
	v.Started, v.MaxKeyWaiters, v.MaxOutboxActions = d.started, d.cfg.Shard.MaxKeyWaiters, d.cfg.Shard.MaxOutboxActions
	for i := range v.Shards {
		h := d.Shard(v.Shards[i].Shard)
		v.Shards[i].Open, v.Shards[i].Hazards = h.Open, h.Hazards
	}
	v.History = d.archiveStatus()
	swept := d.SweepReport()
	v.Orphans, v.OrphanCounts, v.SweepErrors = swept.Orphans, swept.Counts, swept.Errors
	v.DisabledOperations, v.UnsafeOperations = d.withFailingOperations(swept.Disabled), swept.Unsafe
	v.ExposedOperations, v.Incidents, v.OverdueHolds = swept.Exposed, swept.Incidents, swept.OverdueHolds
	v.RowlessHolds = swept.RowlessHolds
	v.StarvedChecks, v.CleanupErrors = swept.Starved, swept.CleanupErrors
	v.DatabaseProblems, v.VerifyErrors = d.verifier.Report()
	v.UnusableOperations, v.DifferentStatements = d.fileProblems()
	v.LocalCommitsOff = d.localCommitsOff()
	if q, ok := d.caller.(queueing); ok {
		v.Queueing = q.Queueing(wire.Recent)
	}
	if d.metrics == nil {
		return
	}
	l, known := &d.metrics.lately, d.registry.Load()
	v.LogLatency, v.LogWrites = percentile99(l.writes.counts(l.now()))
	v.Refusals, v.NoKeys = l.refusals.counts(l.now()), l.noKeys.counts(l.now())
	for o, n := range l.overloads.counts(l.now()) {
		o.Rejected = n
		v.Overloads = append(v.Overloads, o)
	}
	maps.DeleteFunc(v.NoKeys, func(service string, _ int) bool { return known.find(service) == nil })
}
