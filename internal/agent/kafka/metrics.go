package kafka

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	committed, failed, fenced, repeats prometheus.Counter
}

func newMetrics() *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "assent_agent_kafka_" + name + "_total", Help: help})
	}
	return &metrics{
		committed: counter("commits", "Kafka transactions committed. Each holds a batch of operations."),
		failed:    counter("failures", "Kafka transactions that failed, or whose outcome had to be read from the markers."),
		fenced:    counter("fenced", "Failures because another agent had taken over, or the Kafka transaction had timed out."),
		repeats:   counter("repeats", "Publish attempts that found their marker, and therefore published nothing."),
	}
}

func (b *broker) collectors() []prometheus.Collector {
	markers := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_agent_kafka_markers", Help: "Markers in memory. They are kept until the coordinator has forgotten their transactions.",
	}, func() float64 { return float64(b.markerCount()) })
	return []prometheus.Collector{b.metrics.committed, b.metrics.failed, b.metrics.fenced, b.metrics.repeats, markers}
}
