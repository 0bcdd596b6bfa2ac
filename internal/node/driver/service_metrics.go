package driver

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// serviceCollector reads the health of services at scrape time.
type serviceCollector struct{ m *Metrics }

// serviceGauge is a measurement of each service. A higher value is worse, and an idle, healthy service has 0.
type serviceGauge struct {
	desc  *prometheus.Desc
	value func(*wire.ServiceHealth) float64
}

func newServiceGauge(name, help string, value func(*wire.ServiceHealth) float64) serviceGauge {
	desc := prometheus.NewDesc("assent_service_"+name, help+" Covers the shards that this node leads.", []string{"service"}, nil)
	return serviceGauge{desc, value}
}

var serviceGauges = []serviceGauge{
	newServiceGauge("waiting_submissions", "Submissions that have not begun, because the service is unreachable.",
		func(h *wire.ServiceHealth) float64 { return float64(h.WaitingSubmissions) }),
	newServiceGauge("in_doubt", "Branches whose decision the service has not acknowledged.",
		func(h *wire.ServiceHealth) float64 { return float64(h.InDoubt) }),
	newServiceGauge("in_doubt_age_seconds", "Age of the oldest decision that the service has not acknowledged; 0 if there is none.",
		func(h *wire.ServiceHealth) float64 { return secondsSince(h.InDoubtSince) }),
	newServiceGauge("outbox_actions", "Pending after-commit actions.",
		func(h *wire.ServiceHealth) float64 { return float64(h.Outbox) }),
	newServiceGauge("failing_messages", "After-commit actions whose latest attempt failed.",
		func(h *wire.ServiceHealth) float64 { return float64(h.FailingMessages) }),
	newServiceGauge("order_lag_seconds",
		"The longest time that a transaction has waited behind another with the same order key; 0 if none waits.",
		func(h *wire.ServiceHealth) float64 { return secondsSince(h.OrderLag.Since) }),
	newServiceGauge("cleanup_held_seconds",
		"How far an old transaction holds the service's watermark behind its shard's, or how long its clean-up has been paused; else 0.",
		func(h *wire.ServiceHealth) float64 { return h.Cleanup.Lag.Seconds() }),
}

// Describe implements prometheus.Collector.
func (serviceCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, g := range serviceGauges {
		ch <- g.desc
	}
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
	for _, s := range worstServices(services) {
		for i, g := range serviceGauges {
			ch <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, s.values[i], s.name)
		}
	}
}

// serviceValues holds one service's value of each of the serviceGauges.
type serviceValues struct {
	name   string
	values []float64
}

// servicesHere measures every service, as seen by the shards that this node leads.
func (d *Driver) servicesHere(ctx context.Context) ([]*serviceValues, error) {
	names, known := d.registry.Load().byName.KeyValues()
	var led [][]wire.ShardServiceStatus
	for at := range d.cfg.Shards {
		switch uses, err := d.OpenAt(ctx, at, names); {
		case err == nil:
			led = append(led, uses)
		case asReason(err).Code != reason.NotLeader:
			return nil, err
		}
	}
	list, parts := make([]*serviceValues, len(names)), make([]wire.ShardServiceStatus, len(led))
	var merged wire.Service // reused, because it is large
	for i, name := range names {
		for at := range led {
			parts[at] = led[at][i]
		}
		merged = wire.Service{Registered: unixMs(known[i].service.RegisteredMs)}
		merged.Add(parts)
		list[i] = &serviceValues{name, make([]float64, len(serviceGauges))}
		for j, g := range serviceGauges {
			list[i].values[j] = g.value(&merged.Health)
		}
	}
	return list, nil
}

// worstServices selects the services whose gauges are exported, at most maxShownServices. It takes the worst service by
// each gauge, then the second worst by each gauge, and so on. A problem that many services share therefore cannot crowd
// out a rarer problem.
func worstServices(all []*serviceValues) (shown []*serviceValues) {
	if len(all) <= maxShownServices {
		return all
	}
	var rankings [][]*serviceValues
	for i := range serviceGauges {
		ranking := slices.DeleteFunc(slices.Clone(all), func(s *serviceValues) bool { return s.values[i] == 0 })
		slices.SortStableFunc(ranking, func(a, b *serviceValues) int { return cmp.Compare(b.values[i], a.values[i]) })
		rankings = append(rankings, ranking)
	}
	chosen := map[*serviceValues]bool{}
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

func secondsSince(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return max(time.Since(t).Seconds(), 0)
}
