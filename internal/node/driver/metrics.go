package driver

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/telemetry"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Metrics holds a node's Prometheus metrics. A nil *Metrics measures nothing.
type Metrics struct {
	transactions *prometheus.CounterVec // by outcome, reason
	rejected     *prometheus.CounterVec // by reason
	overloads    *prometheus.CounterVec // by reason
	lockWait     prometheus.Histogram
	prepare      prometheus.Histogram // time from a transaction's begin to its decision
	finish       prometheus.Histogram // time from a transaction's decision to its end
	retries      *serviceCounter
	hazards      *serviceCounter
	delivered    *serviceCounter
	stuck        *serviceCounter
	blocked      prometheus.Counter
	stepWait     prometheus.Histogram
	deadlocks    prometheus.Counter
	wounds       prometheus.Counter
	needless     prometheus.Counter
	grants       prometheus.Counter
	cycles       prometheus.Histogram
	calls        *serviceSeries[prometheus.Observer] // by service, phase, result
	noKeys       *serviceCounter
	batch        prometheus.Histogram
	batchBytes   prometheus.Histogram
	appendTime   prometheus.Histogram
	storeEntries prometheus.Histogram
	snapshots    prometheus.Histogram
	stale        prometheus.Counter
	leads        prometheus.Counter
	checks       *prometheus.CounterVec // by result
	forwarded    *prometheus.CounterVec // by result
	relayed      prometheus.Counter
	failovers    *prometheus.CounterVec // by result
	messages     *prometheus.CounterVec // by shard
	members      atomic.Pointer[func() (up, down int)]

	committed, abortedVote, abortedOther prometheus.Counter // frequently used series of transactions, looked up only once

	recent recentEvents
	driver atomic.Pointer[Driver]
}

// NewMetrics creates and registers a node's metrics.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	times := prometheus.ExponentialBuckets(0.00025, 2, 18) // 0.25 ms to 33 s
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "assent_" + name, Help: help}, labels)
		reg.MustRegister(c)
		return c
	}
	byService := func(name, help string, labels ...string) *serviceCounter {
		return newServiceSeries(counter(name, help, append([]string{"service"}, labels...)...), maxShownServices)
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "assent_" + name, Help: help, Buckets: buckets})
		reg.MustRegister(h)
		return h
	}
	m := &Metrics{
		transactions: counter("transactions_total", "Transactions decided, by outcome and abort reason.", "outcome", "reason"),
		rejected:     counter("requests_refused_total", "Requests rejected by a shard, by reason.", "reason"),
		retries:      byService("call_retries_total", "Calls to participants that got no definite response and will be retried.", "phase"),
		hazards:      byService("hazards_total", "Branches whose outcome differs from the decision.", "kind"),
		delivered:    byService("posted_actions_total", "After-commit actions that have finished.", "outcome"),
		stuck: byService("undos_stuck_total",
			"Actions of aborted transactions that could not be undone for a minute. Their undos are still retried."),
		noKeys: byService("undeclared_key_operations_total",
			"Operations without keys, each of which locks its whole service exclusively. Declare keys to let transactions run concurrently."),
		lockWait:     histogram("lock_wait_seconds", "Time from applying BEGIN until all locks are granted.", times),
		prepare:      histogram("decision_seconds", "Time from applying BEGIN to applying the decision.", times),
		finish:       histogram("finish_seconds", "Time from applying the decision to applying the last acknowledgement.", times),
		batch:        histogram("append_commands", "Commands per log entry.", prometheus.ExponentialBuckets(1, 2, 13)),
		batchBytes:   histogram("append_bytes", "Size of a log entry in bytes.", prometheus.ExponentialBuckets(64, 4, 10)),
		appendTime:   histogram("append_seconds", "Duration of a synced write to the log.", times),
		storeEntries: histogram("append_entries", "Entries per synced write to the log.", prometheus.ExponentialBuckets(1, 2, 8)),
		snapshots:    histogram("snapshot_seconds", "Time to write a snapshot.", prometheus.ExponentialBuckets(0.001, 2, 16)),
	}
	m.recent.begun = time.Now()
	m.overloads = counter("overload_refusals_total", "Requests that the API rejected because a limit was reached, by reason.", "reason")
	m.blocked = counter("lock_waits_total", "Transactions that had to wait for a lock.").WithLabelValues()
	m.stepWait = histogram("step_wait_seconds",
		"Time from the arrival of an interactive transaction's step until all its locks are granted.", times)
	m.deadlocks = counter("deadlocks_total", "Deadlocks that were broken, each by choosing one victim.").WithLabelValues()
	m.grants = counter("lock_grants_total", "Transactions, and steps of interactive ones, that got all their locks.").WithLabelValues()
	m.wounds = counter("wounds_total", "Transactions wounded by an older one outside any detected deadlock. "+
		"Includes aborts with reason WOUNDED; the rest were restarted transparently.").WithLabelValues()
	m.needless = counter("needless_victims_total", "Wounded transactions that were certainly not in a deadlock.").WithLabelValues()
	m.cycles = histogram("deadlock_transactions", "Transactions per deadlock cycle.", prometheus.LinearBuckets(2, 1, 8))
	m.stale = counter("stale_entries_total", "Log entries ignored because they were computed in another term.").WithLabelValues()
	m.leads = counter("leaderships_total", "Number of times this node became the leader of a shard.").WithLabelValues()
	m.checks = counter("state_checks_total",
		"Comparisons of this replica's state with the logged hash, by result. A replica that diverged is set aside.", "result")
	m.forwarded = counter("forwarded_requests_total",
		"Requests forwarded to a leader on another node, by result: answered, refused, unreachable.", "result")
	m.relayed = counter("relayed_calls_total",
		"Calls relayed through a third node because this node cannot reach the target.").WithLabelValues()
	m.failovers = counter("failover_checks_total",
		"Checks of a leader whose connection broke, by result: alive, declined, election.", "result")
	for _, result := range []string{"alive", "declined", "election"} {
		m.failovers.WithLabelValues(result)
	}
	m.messages = counter("shard_messages_total",
		"Messages sent to other shards, by destination shard. Grows with the number of transactions that lock keys on several shards.", "to")
	calls := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "assent_call_seconds", Help: "Calls to participants, by service, phase and result.",
		Buckets: prometheus.ExponentialBuckets(0.0005, 2, 15),
	}, []string{"service", "phase", "result"})
	m.calls = newServiceSeries(calls, maxTimedServices)
	reg.MustRegister(calls, &stateCollector{m: m}, serviceCollector{m})
	m.committed = m.transactions.WithLabelValues("committed", "")
	m.abortedVote = m.transactions.WithLabelValues("aborted", string(reason.VotedNo))
	m.abortedOther = m.transactions.WithLabelValues("aborted", string(reason.Timeout))
	return m
}

// Appended observes one synced write to a shard's log.
func (m *Metrics) Appended(_ uint32, took time.Duration, entries, _ int) {
	if m != nil {
		m.appendTime.Observe(took.Seconds())
		m.recent.writes.add(m.recent.now(), roundUp(took))
		m.storeEntries.Observe(float64(entries))
	}
}

// Snapshotted observes one snapshot of a shard.
func (m *Metrics) Snapshotted(_ uint32, took time.Duration, _ int64, err error) {
	if m != nil && err == nil {
		m.snapshots.Observe(took.Seconds())
	}
}

// FailoverChecked counts one check of a leader whose connection broke.
func (m *Metrics) FailoverChecked(result string) { m.failovers.WithLabelValues(result).Inc() }

// Relayed counts one call that was relayed through a third node.
func (m *Metrics) Relayed() { m.relayed.Inc() }

// Forwarded counts one request that was forwarded to another node.
func (m *Metrics) Forwarded(result string) { m.forwarded.WithLabelValues(result).Inc() }

func (m *Metrics) sent(to uint32) {
	if m != nil {
		m.messages.WithLabelValues(strconv.FormatUint(uint64(to), 10)).Inc()
	}
}

// CountMembers sets the function that reports how many cluster members are up and down.
func (m *Metrics) CountMembers(count func() (up, down int)) { m.members.Store(&count) }

func (m *Metrics) called(c *rm.Call, res *rm.Result, span *telemetry.Span) {
	if m != nil {
		measure(m.calls.with(c.Service, c.Phase.String(), res.Kind.String()), res.Took.Seconds(), span)
	}
}

func (m *Metrics) undeclared(service string) {
	if m != nil {
		m.noKeys.with(service).Inc()
		m.recent.noKeys.add(m.recent.now(), service)
	}
}

// forgetService drops the series of a removed service.
func (m *Metrics) forgetService(name string) {
	if m == nil {
		return
	}
	m.calls.forget(name)
	m.retries.forget(name)
	m.hazards.forget(name)
	m.delivered.forget(name)
	m.stuck.forget(name)
	m.noKeys.forget(name)
}

func (m *Metrics) observe(e *shard.Notice, span *telemetry.Span) {
	seconds := float64(e.DurUs) / 1e6
	switch e.Kind {
	case shard.NoticeDecided:
		measure(m.prepare, seconds, span)
		switch {
		case e.Committed:
			m.committed.Inc()
		case e.Reason == reason.VotedNo:
			m.abortedVote.Inc()
		case e.Reason == reason.Timeout:
			m.abortedOther.Inc()
		default:
			m.transactions.WithLabelValues("aborted", string(e.Reason)).Inc()
		}
	case shard.NoticeGranted:
		measure(m.lockWait, seconds, span)
		m.grants.Inc()
	case shard.NoticeBlocked:
		m.blocked.Inc()
	case shard.NoticeEnded:
		measure(m.finish, seconds, span)
	case shard.NoticeProposed:
		m.batch.Observe(float64(e.N))
		m.batchBytes.Observe(float64(e.Bytes))
	case shard.NoticeRejected:
		m.rejected.WithLabelValues(string(e.Reason)).Inc()
		m.recent.noteOverload(e)
	case shard.NoticeRetry:
		m.retries.with(e.Service, e.Phase.String()).Inc()
	case shard.NoticeHazard:
		m.hazards.with(e.Service, e.Text).Inc()
	case shard.NoticeDelivered:
		m.delivered.with(e.Service, e.Text).Inc()
	case shard.NoticeStuck:
		m.stuck.with(e.Service).Inc()
	case shard.NoticeStaleEntry:
		m.stale.Inc()
	case shard.NoticeLeading:
		m.leads.Inc()
	case shard.NoticeStep:
		measure(m.stepWait, seconds, span)
		m.grants.Inc()
	case shard.NoticeDeadlock:
		m.deadlocks.Inc()
		m.cycles.Observe(float64(e.N))
	case shard.NoticeWounded:
		m.wounds.Inc()
		if e.Needless {
			m.needless.Inc()
		}
	case shard.NoticeFollowing, shard.NoticeBegan, shard.NoticeResolved, shard.NoticeIgnored, shard.NoticeService,
		shard.NoticeLevel, shard.NoticeMember, shard.NoticePlaced, shard.NoticeSettled:
	case shard.NoticeVerified:
		m.checks.WithLabelValues("equal").Inc()
	case shard.NoticeDiverged:
		m.checks.WithLabelValues("diverged").Inc()
	}
}

// scrapeTimeout bounds how long a scrape waits for the shards.
const scrapeTimeout = 2 * time.Second

// stateCollector reads gauges from the shards at scrape time.
type stateCollector struct{ m *Metrics }

var (
	descOpen  = prometheus.NewDesc("assent_transactions_open", "Transactions that have not ended.", nil, nil)
	descDone  = prometheus.NewDesc("assent_transactions_retained", "Finished transactions whose outcome is retained.", nil, nil)
	descDoubt = prometheus.NewDesc("assent_transactions_in_doubt",
		"Decided transactions that some participant has not acknowledged.", nil, nil)
	descAge = prometheus.NewDesc("assent_in_doubt_age_seconds",
		"Age of the oldest decision that is not acknowledged; 0 if there is none.", nil, nil)
	descHazards = prometheus.NewDesc("assent_hazards_open",
		"Unresolved transactions with a heuristic hazard or a branch that an operator settled.", nil, nil)
	descOutboxTotal = prometheus.NewDesc("assent_posted_actions",
		"After-commit actions that are pending, or whose transaction is undecided.", nil, nil)
	descStuck = prometheus.NewDesc("assent_stuck_undos",
		"Undos that have been failing for a minute and are still being retried, on the shards that this node leads.", nil, nil)
	descAppends = prometheus.NewDesc("assent_log_appends_total", "Entries appended by this node's proposals.", nil, nil)
	descBytes   = prometheus.NewDesc("assent_log_appended_bytes_total", "Bytes appended by this node's proposals.", nil, nil)
	descFsyncs  = prometheus.NewDesc("assent_log_fsyncs_total", "Synced writes to the log database, across all shards.", nil, nil)
	descLocks   = prometheus.NewDesc("assent_lock_owners", "Transactions that hold or wait for a lock.", nil, nil)
	descWaiters = prometheus.NewDesc("assent_lock_waiters", "Transactions waiting for a lock.", nil, nil)
	descQueue   = prometheus.NewDesc("assent_lock_longest_queue", "Transactions waiting for the most contended key.", nil, nil)
	descLeading = prometheus.NewDesc("assent_shards_leading", "Shards that this node leads.", nil, nil)
	descMembers = prometheus.NewDesc("assent_members", "Cluster members, by state as seen from this node.", []string{"state"}, nil)
	descW       = prometheus.NewDesc("assent_watermark_seconds",
		"Unix time of the lowest shard's watermark: ids below it without a record are expired.", nil, nil)
)

// Describe implements prometheus.Collector.
func (*stateCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descOpen, descDone, descDoubt, descAge, descHazards, descOutboxTotal, descStuck,
		descAppends, descBytes, descFsyncs, descLocks, descWaiters, descQueue, descLeading, descMembers, descW,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *stateCollector) Collect(ch chan<- prometheus.Metric) {
	n := c.m.driver.Load()
	if n == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	var open, done, doubt, hazards, inOutbox, stuck, locks, waiters, queue, leading int
	var age, w float64
	for _, r := range n.runners {
		err := r.runAlways(ctx, func(sh *shard.Shard) {
			st := sh.State()
			open += st.Live()
			done += st.Ended()
			hazards += st.Hazards()
			inOutbox += st.TotalOutboxSize()
			stuck += sh.StuckUndos()
			locks += st.LockOwners()
			waiters += st.LockWaiters()
			queue = max(queue, st.LongestLockQueue())
			if sh.Leading() {
				leading++
			}
			count, oldest := sh.InDoubt()
			doubt += count
			if oldest > 0 {
				age = max(age, time.Since(time.UnixMilli(int64(oldest))).Seconds())
			}
			if s := float64(st.Watermark()) / 1000; w == 0 || s < w {
				w = s
			}
		})
		if err != nil {
			return // the shard is stopping or stuck; omit the gauges, because partial sums would hide the problem
		}
	}
	gauge := func(d *prometheus.Desc, v float64) { ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v) }
	counter := func(d *prometheus.Desc, v uint64) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v))
	}
	var appends, appended, fsyncs uint64
	for _, r := range n.runners {
		if g := r.group.Load(); g != nil {
			stats := (*g).Stats()
			appends += stats.Appends
			appended += stats.AppendedBytes
			fsyncs = max(fsyncs, stats.Fsyncs) // not a sum: all shards share one database, and report the same counter
		}
	}
	if count := c.m.members.Load(); count != nil {
		up, down := (*count)()
		ch <- prometheus.MustNewConstMetric(descMembers, prometheus.GaugeValue, float64(up), "up")
		ch <- prometheus.MustNewConstMetric(descMembers, prometheus.GaugeValue, float64(down), "down")
	}
	counter(descAppends, appends)
	counter(descBytes, appended)
	counter(descFsyncs, fsyncs)
	gauge(descOpen, float64(open))
	gauge(descDone, float64(done))
	gauge(descDoubt, float64(doubt))
	gauge(descAge, age)
	gauge(descHazards, float64(hazards))
	gauge(descOutboxTotal, float64(inOutbox))
	gauge(descStuck, float64(stuck))
	gauge(descLocks, float64(locks))
	gauge(descWaiters, float64(waiters))
	gauge(descQueue, float64(queue))
	gauge(descLeading, float64(leading))
	gauge(descW, w)
}

// observe records a shard's notice in the metrics and the log output.
func (d *Driver) observe(idx uint32, e *shard.Notice, span *telemetry.Span) {
	if d.metrics != nil {
		d.metrics.observe(e, span)
	}
	switch e.Kind {
	case shard.NoticeHazard:
		d.logOf(span).
			Error("HEURISTIC HAZARD: a participant ended a branch contrary to the decision; check its data, then resolve the transaction",
				"transaction", e.ID.String(), "service", e.Service, "kind", e.Text, "decided_commit", e.Committed)
	case shard.NoticeStuck:
		d.logOf(span).Error(
			"STUCK: an action of an aborted transaction cannot be undone; the undo is retried until it succeeds or an operator settles it",
			"transaction", e.ID.String(), "service", e.Service, "error", wire.Redact(e.Text))
	case shard.NoticeLeading:
		d.log.Info("leading", "shard", idx, "open_transactions", e.N)
	case shard.NoticeFollowing:
		d.log.Info("no longer leading", "shard", idx)
	case shard.NoticeService:
		d.log.Info("service "+e.Text, "service", e.Service)
	case shard.NoticeMember:
		d.log.Info("member "+e.Text, "member", e.Member)
	case shard.NoticePlaced:
		d.log.Info("shard placed", "shard", e.N, "voters", e.Text)
	case shard.NoticeVerified:
		d.log.Debug("the state matches the logged hash", "shard", idx, "entry", e.N)
	case shard.NoticeDiverged:
		d.logSetAside(idx, e.Text)
	case shard.NoticeLevel:
		d.log.Info("the log has reached a feature level", "shard", idx, "level", e.N)
	case shard.NoticeResolved:
		d.logOf(span).Info("hazard resolved", "transaction", e.ID.String())
	case shard.NoticeSettled:
		d.logOf(span).Warn("an operator ended a branch", "transaction", e.ID.String(), "service", e.Service, "outcome", e.Text)
	case shard.NoticeRetry:
		// Log only the 4th, 8th, 16th, ... consecutive failure of a call. Prepares, executes and validations are never
		// logged, because their retries end with the transaction's timeout.
		switch {
		case e.N < 4 || e.N&(e.N-1) != 0:
		case e.Phase == shard.PhaseDo: // in a saga or the outbox, retries may continue for weeks
			d.logOf(span).Warn("an action is not done yet",
				"transaction", e.ID.String(), "service", e.Service, "failures", e.N, "error", wire.Redact(e.Text))
		case e.Phase == shard.PhaseCommit || e.Phase == shard.PhaseRollback || e.Phase == shard.PhaseUndo:
			d.logOf(span).Warn("a decided branch is not acknowledged yet",
				"transaction", e.ID.String(), "service", e.Service, "phase", e.Phase.String(), "failures", e.N, "error", wire.Redact(e.Text))
		}
	case shard.NoticeDeadlock:
		d.log.Info("deadlock broken", "shard", idx, "victim", e.ID.String(), "cycle", e.Text)
	case shard.NoticeWounded:
		d.log.Debug("transaction yielded", "shard", idx, "transaction", e.ID.String(), "because", e.Text)
	case shard.NoticeStaleEntry:
		d.log.Info("ignored an entry from another term", "shard", idx)
	case shard.NoticeBegan, shard.NoticeRejected, shard.NoticeBlocked, shard.NoticeGranted, shard.NoticeDecided,
		shard.NoticeEnded, shard.NoticeProposed, shard.NoticeIgnored, shard.NoticeStep, shard.NoticeDelivered:
	}
}
