package node

import (
	"fmt"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// The alerts rely on these series, which a healthy cluster does not have.
func TestLatentFaultsAreExported(t *testing.T) {
	v := &wire.Vitals{
		Obstacles:      []wire.Obstacle{{Member: "n2@1"}, {Member: "n2@1"}, {Member: "n3@1", Standby: true}},
		Problems:       []problem.Problem{{Kind: problem.LocalCommitsOff, Service: "shop", Count: 2}},
		OversizedPools: []wire.ServerPools{{Services: []string{"shop", "stock"}, Connections: 128, Limit: 100}},
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) { collectLatentFaults(ch, v) }))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, family := range families {
		for _, m := range family.GetMetric() {
			label := m.GetLabel()[0]
			got = append(got, fmt.Sprintf("%s{%s=%s} %g", family.GetName(), label.GetName(), label.GetValue(), m.GetGauge().GetValue()))
		}
	}
	want := []string{
		"assent_local_commits_off_instances{service=shop} 2", "assent_member_cannot_call{node=n2} 1",
		"assent_pools_excess_connections{service=shop} 28",
	}
	if !slices.Equal(got, want) {
		t.Errorf("series = %q, want %q", got, want)
	}
}
