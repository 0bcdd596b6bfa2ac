package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

var (
	descClock      = prometheus.NewDesc("assent_clock_timestamp_seconds", "Unix time by this node's clock.", nil, nil)
	descIDsExpired = prometheus.NewDesc("assent_current_ids_expired_seconds",
		"Minimum time for which a shard that this node leads will reject ids with the current time; else 0.", nil, nil)
)

func describeClock(ch chan<- *prometheus.Desc) {
	ch <- descClock
	ch <- descIDsExpired
}

func collectClock(ch chan<- prometheus.Metric, v *wire.Vitals) {
	var longest time.Duration
	for _, r := range v.Shards {
		longest = max(longest, r.IDsExpiredFor)
	}
	ch <- prometheus.MustNewConstMetric(descClock, prometheus.GaugeValue, float64(v.Clock.UnixMilli())/1000)
	ch <- prometheus.MustNewConstMetric(descIDsExpired, prometheus.GaugeValue, longest.Seconds())
}
