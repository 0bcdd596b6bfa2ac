package driver

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// serviceCollector reads the health of services at scrape time.
type serviceCollector struct{ m *Metrics }

func serviceDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("assent_service_"+name, help+" Covers the shards that this node leads.",
		append([]string{"service"}, labels...), nil)
}

var (
	descFailing = serviceDesc("failing_seconds", "How long calls have been failing, after two or more failures in a row; "+
		"cause is refusing if our signature or credential is rejected, and silent for any other failure.", "cause")
	descPreparesFailing = serviceDesc("prepares_failing",
		"1 if the prepares of ten or more transactions have failed in the last minute, and none got a vote or met a lock conflict; else 0.")
	descCallsConflicting = serviceDesc("calls_conflicting",
		"1 if most branches of the last minute have met a conflict, and for ten seconds of it no transaction has won one; else 0.")
	descUnsentValidations = serviceDesc("unsent_validations",
		"Validations that were skipped in the last minute, because they had waited too long for a turn or a call slot.")
	descRateLimited = serviceDesc("rate_limited_ratio", "Share of the last minute's calls that got a 429; 0 if fewer than ten did.")

	descAwaited      = serviceDesc("waiting_branches", "Branches waiting for a response from the service.")
	descPostponed    = serviceDesc("waiting_submissions", "Submissions that have not begun, because the service is unreachable.")
	descServiceDoubt = serviceDesc("in_doubt", "Branches whose decision the service has not acknowledged.")
	descServiceAge   = serviceDesc("in_doubt_age_seconds",
		"Age of the oldest decision that the service has not acknowledged; 0 if there is none.")
	descServiceStuck = serviceDesc("stuck_undos", "Undos that have been failing for a minute and are still being retried.")
	descOutbox       = serviceDesc("outbox_actions", "Pending after-commit actions.")
	descOutboxUsed   = serviceDesc("outbox_used_ratio", "How much of its limit, in actions or bytes, the fullest outbox uses.")
	descMessages     = serviceDesc("failing_messages", "After-commit actions whose latest attempt failed.")
	descMessagesAge  = serviceDesc("failing_message_seconds",
		"How long the longest-failing after-commit action has been failing; 0 if there is none.")
	descOrderLag = serviceDesc("order_lag_seconds",
		"The longest time that a transaction has waited behind another with the same order key; 0 if none waits.")
	descChecksAge   = serviceDesc("failing_check_seconds", "How long the longest-failing check has been failing; 0 if there is none.")
	descInstanceAge = serviceDesc("failing_instance_seconds",
		"How long calls to the service's longest-failing instance have been failing; 0 if there is none.")

	descBranchLimit = serviceDesc("branch_limit_stalled",
		"1 while the service's limit on open branches stalls transactions, or has made ten give up in the last minute; else 0.")

	descCleanupAge = serviceDesc("cleanup_held_seconds",
		"How far an old transaction holds the service's watermark behind its shard's, or how long its clean-up has been paused; else 0.")
	descCleanupRecords = serviceDesc("cleanup_held_records", "Estimated records that the service keeps because its clean-up is held.")

	descPending = prometheus.NewDesc("assent_service_operations_pending",
		"1 while the latest version of the service's declared operations has not taken full effect, else 0.", []string{"service"}, nil)
	descBroker = prometheus.NewDesc("assent_service_broker_unconfirmed",
		"1 while an instance of the service has not named the service's broker, else 0.", []string{"service"}, nil)
	descOrphans = prometheus.NewDesc("assent_service_orphans",
		"Prepared branches that the service lists and the sweep cannot finish. Only the leader of shard 0 counts them.", []string{"service"}, nil)
	descSweep = prometheus.NewDesc("assent_service_sweep_failing_seconds",
		"How long listing the service's prepared branches, or verifying its database, has been failing; "+
			"0 if it succeeds. Only the leader of shard 0 lists them.", []string{"service"}, nil)

	descDisabled = prometheus.NewDesc("assent_service_disabled_operations",
		"Declared operations that the service reports it cannot run. Only the leader of shard 0 counts them.", []string{"service"}, nil)
	descUnsafe = prometheus.NewDesc("assent_service_unsafe_operations",
		"Declared operations with a mistake that can lose data. Only the leader of shard 0 counts them.", []string{"service"}, nil)
	descExposed = prometheus.NewDesc("assent_service_exposed_operations",
		"Declared changes that their database does not fully protect. Only the leader of shard 0 counts them.", []string{"service"}, nil)
	descIncidents = prometheus.NewDesc("assent_service_disturbed_transactions",
		"Transactions whose undecided rows another writer has changed, up to 100. Only the leader of shard 0 counts them.",
		[]string{"service"}, nil)
	descOverdue = prometheus.NewDesc("assent_service_overdue_hold_columns",
		"Columns with holds that have not been returned in time. Only the leader of shard 0 counts them.", []string{"service"}, nil)
	descRowless = prometheus.NewDesc("assent_service_rowless_hold_columns",
		"Columns with expired holds whose rows are missing. Only the leader of shard 0 counts them.", []string{"service"}, nil)
	descStarved = prometheus.NewDesc("assent_service_checks_starved",
		"1 if a check has recently got no connection from a pooler, else 0. Only the leader of shard 0 reports it.", []string{"service"}, nil)
	descCleanupFailing = prometheus.NewDesc("assent_service_cleanup_failing_seconds",
		"How long the service has been failing to delete old records; 0 if it succeeds. Only the leader of shard 0 reports it.",
		[]string{"service"}, nil)
	descLost = prometheus.NewDesc("assent_service_lost_commits",
		"Unresolved commits that the service's database has lost. Only the leader of shard 0 counts them.", []string{"service"}, nil)
	descSplit = prometheus.NewDesc("assent_service_split_servers",
		"Database servers that the service's instances use, if more than one; else 0. Only the leader of shard 0 counts them.",
		[]string{"service"}, nil)
)

// Describe implements prometheus.Collector.
func (serviceCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descCleanupFailing
	for _, d := range []*prometheus.Desc{
		descFailing, descAwaited, descServiceDoubt, descServiceAge, descServiceStuck,
		descOutbox, descOutboxUsed, descMessages, descMessagesAge, descChecksAge,
		descInstanceAge, descPending, descBroker, descOrphans, descSweep, descDisabled, descUnsafe, descExposed, descIncidents,
		descOverdue, descRowless, descStarved, descLost, descSplit,
	} {
		ch <- d
	}
	ch <- descOrderLag
	ch <- descPostponed
	ch <- descBranchLimit
	ch <- descCleanupAge
	ch <- descCleanupRecords
	ch <- descPreparesFailing
	ch <- descCallsConflicting
	ch <- descRateLimited
	ch <- descUnsentValidations
}

// Collect implements prometheus.Collector.
func (c serviceCollector) Collect(ch chan<- prometheus.Metric) {
	n := c.m.driver.Load()
	if n == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	services, err := n.servicesHere(ctx)
	if err != nil {
		return // a shard is stopping or stuck; omit the gauges, because partial values would hide the problem
	}
	swept := n.SweepReport()
	problems, unverified := n.verifier.Report()
	lost, split := map[string]int{}, map[string]int{}
	for _, p := range problems {
		lost[p.Service], split[p.Service] = p.Lost, len(p.Servers)
	}
	unlisted := map[string]time.Time{}
	for _, e := range slices.Concat(unverified, swept.Errors) {
		unlisted[e.Service] = e.Since
	}
	uncleaned := map[string]time.Time{}
	for _, e := range swept.CleanupErrors {
		uncleaned[e.Service] = e.Since
	}
	warnings := n.problems(swept.Problems)
	disabled, unsafe := countsByService(warnings, problem.DisabledOperations), countsByService(warnings, problem.UnsafeOperations)
	exposed, incidents := countsByService(warnings, problem.ExposedOperations), countsByService(warnings, problem.Incidents)
	overdue, rowless := countsByService(warnings, problem.OverdueHolds), countsByService(warnings, problem.RowlessHolds)
	starved := map[string]int{}
	for _, service := range swept.Starved {
		starved[service] = 1
	}
	healthy := func(s wire.Service) bool {
		recent := &s.Health.Recent
		if s.Health.Cleanup.Lag > 0 || s.Health.WaitingSubmissions > 0 || recent.PreparesFailing() || recent.RateLimitedShare() > 0 ||
			recent.Conflicts.Stalling() || s.Health.OrderLag.Key != "" {
			return false
		}
		return s.Health.Failures+s.Health.InDoubt+s.Health.Outbox+s.Health.FailingChecks+swept.Counts[s.Name]+disabled[s.Name] == 0 &&
			unlisted[s.Name].IsZero() &&
			lost[s.Name]+split[s.Name]+unsafe[s.Name]+exposed[s.Name]+incidents[s.Name]+overdue[s.Name]+starved[s.Name] == 0 &&
			rowless[s.Name]+s.Health.Recent.UnsentValidations == 0 && !s.OperationsPending && !s.BrokerUnconfirmed &&
			n.instanceFailingSince(s.Name).IsZero() && uncleaned[s.Name].IsZero() && !s.Health.BranchLimit.Stalls()
	}
	if len(services) > maxShownServices {
		services = slices.DeleteFunc(services, healthy)
	}
	all := make([]*serviceGauges, len(services))
	for i, s := range services {
		g := &serviceGauges{name: s.Name}
		all[i] = g
		gauge := func(d *prometheus.Desc, v float64, labels ...string) {
			g.readings = append(g.readings, reading{d, v, labels})
		}
		h := &s.Health
		var silent, refusing float64
		switch {
		case h.Failures < 2: // a single failure is noise
		case h.Cause == failure.InProgress: // the service is working on a long step
		case h.Cause == failure.RecordExpired && h.FailingMessages > 0: // individual messages fail, but the service works
		case h.Cause == failure.SignatureRefused:
			refusing = secondsSince(h.FailingSince)
		default:
			silent = secondsSince(h.FailingSince)
		}
		g.blocking = silent+refusing > 0 && h.InFlight+h.Waiting > 0
		gauge(descFailing, silent, "silent")
		gauge(descFailing, refusing, "refusing")
		gauge(descAwaited, float64(h.InFlight+h.Waiting))
		gauge(descPostponed, float64(h.WaitingSubmissions))
		gauge(descServiceDoubt, float64(h.InDoubt))
		gauge(descServiceAge, secondsSince(h.InDoubtSince))
		gauge(descServiceStuck, float64(h.Stuck))
		gauge(descOutbox, float64(h.Outbox))
		gauge(descOutboxUsed, float64(h.OutboxPercent)/100)
		gauge(descMessages, float64(h.FailingMessages))
		gauge(descOrderLag, secondsSince(h.OrderLag.Since))
		gauge(descMessagesAge, secondsSince(h.MessagesFailingSince))
		gauge(descChecksAge, secondsSince(h.ChecksFailingSince))
		gauge(descInstanceAge, secondsSince(n.instanceFailingSince(s.Name)))
		gauge(descCleanupAge, h.Cleanup.Lag.Seconds())
		gauge(descCleanupRecords, float64(h.Cleanup.Records))
		gauge(descPreparesFailing, oneIf(h.Recent.PreparesFailing()))
		gauge(descCallsConflicting, oneIf(h.Recent.Conflicts.Stalling()))
		gauge(descRateLimited, h.Recent.RateLimitedShare())
		gauge(descUnsentValidations, float64(h.Recent.UnsentValidations))
		gauge(descPending, oneIf(s.OperationsPending))
		gauge(descBroker, oneIf(s.BrokerUnconfirmed))
		gauge(descBranchLimit, oneIf(h.BranchLimit.Stalls()))
		gauge(descOrphans, float64(swept.Counts[s.Name]))
		gauge(descDisabled, float64(disabled[s.Name]))
		gauge(descUnsafe, float64(unsafe[s.Name]))
		gauge(descExposed, float64(exposed[s.Name]))
		gauge(descIncidents, float64(incidents[s.Name]))
		gauge(descOverdue, float64(overdue[s.Name]))
		gauge(descRowless, float64(rowless[s.Name]))
		gauge(descStarved, float64(starved[s.Name]))
		gauge(descLost, float64(lost[s.Name]))
		gauge(descSplit, float64(split[s.Name]))
		gauge(descSweep, secondsSince(unlisted[s.Name]))
		gauge(descCleanupFailing, secondsSince(uncleaned[s.Name]))
	}
	for _, g := range worstServices(all) {
		for _, r := range g.readings {
			ch <- prometheus.MustNewConstMetric(r.desc, prometheus.GaugeValue, r.value, append([]string{g.name}, r.labels...)...)
		}
	}
}

// servicesHere returns every service's name and health, as seen by the shards that this node leads.
func (d *Driver) servicesHere(ctx context.Context) ([]wire.Service, error) {
	names, known := d.registry.Load().byName.KeyValues()
	parts := make([][]wire.ShardServiceStatus, len(names))
	for at := range d.cfg.Shards {
		uses, err := d.OpenAt(ctx, at, names)
		if err != nil && asReason(err).Code != reason.NotLeader {
			return nil, err
		}
		for i := range uses {
			parts[i] = append(parts[i], uses[i])
		}
	}
	list := make([]wire.Service, len(names))
	for i, name := range names {
		list[i].Name, list[i].Registered = name, unixMs(known[i].service.RegisteredMs)
		list[i].OperationsPending = !known[i].service.Settled()
		list[i].BrokerUnconfirmed = known[i].service.BrokerUnconfirmed()
		list[i].Add(parts[i])
	}
	return list, nil
}

// instanceFailingSince returns since when this node's calls to some instance of a service have been failing,
// or the zero time if none is failing.
func (d *Driver) instanceFailingSince(service string) (since time.Time) {
	for _, f := range d.instanceFailures(service) { // order does not matter: the earliest wins
		if !f.FailingSince.IsZero() && (since.IsZero() || f.FailingSince.Before(since)) {
			since = f.FailingSince
		}
	}
	return since
}

// serviceGauges holds the gauges of one service. All services have the same gauges, in the same order.
type serviceGauges struct {
	name     string
	readings []reading
	// blocking is true if the service is failing while branches wait for it. Alerts detect that by combining two
	// gauges, so worstServices ranks these services separately.
	blocking bool
}

type reading struct {
	desc   *prometheus.Desc
	value  float64 // higher is worse
	labels []string
}

// worstServices selects the services whose gauges are exported, at most maxShownServices. It takes the worst service by
// each gauge, then the second worst by each gauge, and so on. A problem that many services share therefore cannot crowd
// out a rarer problem, whose alert would then not fire.
func worstServices(all []*serviceGauges) (shown []*serviceGauges) {
	if len(all) <= maxShownServices {
		return all
	}
	rankings := [][]*serviceGauges{slices.DeleteFunc(slices.Clone(all), func(g *serviceGauges) bool { return !g.blocking })}
	for i := range all[0].readings {
		ranking := slices.DeleteFunc(slices.Clone(all), func(g *serviceGauges) bool { return g.readings[i].value == 0 })
		slices.SortStableFunc(ranking, func(a, b *serviceGauges) int { return cmp.Compare(b.readings[i].value, a.readings[i].value) })
		rankings = append(rankings, ranking)
	}
	chosen := map[*serviceGauges]bool{}
	for rank := range maxShownServices {
		for _, ranking := range rankings {
			if rank < len(ranking) && !chosen[ranking[rank]] {
				chosen[ranking[rank]] = true
				shown = append(shown, ranking[rank])
			}
		}
	}
	return shown[:min(len(shown), maxShownServices)]
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

func secondsSince(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return max(time.Since(t).Seconds(), 0)
}

func countsByService(all []problem.Problem, kind problem.Kind) map[string]int {
	counts := map[string]int{}
	for _, s := range problem.OfKind(all, kind) {
		counts[s.Service] = s.Count
	}
	return counts
}
