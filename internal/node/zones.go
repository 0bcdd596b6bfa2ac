package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/node/findings"
)

var (
	descZones        = prometheus.NewDesc("assent_zones", "Number of zones in which the cluster has nodes.", nil, nil)
	descShardsAtRisk = prometheus.NewDesc("assent_shards_needing_one_zone", "Shards that would stop with the loss of one zone.", nil, nil)
	descZoneSettings = prometheus.NewDesc("assent_zone_settings_wrong", "1 if the nodes' --zone or --leader-zones do not match.", nil, nil)
	descFewVoters    = prometheus.NewDesc("assent_shards_missing_voters", "Shards with fewer voters than the cluster should have.", nil, nil)
)

func describeZones(ch chan<- *prometheus.Desc) {
	ch <- descZones
	ch <- descShardsAtRisk
	ch <- descZoneSettings
	ch <- descFewVoters
}

func (c collector) collectZones(ch chan<- prometheus.Metric) {
	view, err := c.m.Cluster(context.Background())
	if err != nil {
		return // the node has not started
	}
	s, wrong := findings.SummarizeZones(&view), 0.0
	if s.Misconfigured {
		wrong = 1
	}
	ch <- prometheus.MustNewConstMetric(descZones, prometheus.GaugeValue, float64(s.Zones))
	ch <- prometheus.MustNewConstMetric(descShardsAtRisk, prometheus.GaugeValue, float64(s.ShardsAtRisk))
	ch <- prometheus.MustNewConstMetric(descZoneSettings, prometheus.GaugeValue, wrong)
	ch <- prometheus.MustNewConstMetric(descFewVoters, prometheus.GaugeValue, float64(len(findings.ShardsMissingVoters(&view))))
}
