package publish

import "github.com/prometheus/client_golang/prometheus"

// ConnectedGauge returns the metric of a broker that keeps a connection open.
func ConnectedGauge(connected func() bool) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_agent_broker_connected", Help: "1 while the agent is connected to its broker, and 0 otherwise.",
	}, func() float64 {
		if connected() {
			return 1
		}
		return 0
	})
}
