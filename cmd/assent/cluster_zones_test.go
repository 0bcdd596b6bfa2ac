package main

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

func TestClusterStatusShowsZonesOnlyIfThereAreAny(t *testing.T) {
	text := func(c *rest.Cluster) string {
		var out strings.Builder
		clusterText(&out, c)
		return out.String()
	}
	c := &rest.Cluster{Nodes: []rest.ClusterNode{{ID: "n1@1", Name: "n1"}}}
	if got := text(c); strings.Contains(got, "ZONE") {
		t.Errorf("without zones:\n%s", got)
	}
	c.Nodes[0].Zone, c.Nodes[0].PreferredLeader, c.Warning = "eu-1a", true, "The balancer will undo this."
	if got := text(c); !strings.Contains(got, "ZONE") || !strings.Contains(got, "eu-1a (leader zone)") || !strings.Contains(got, c.Warning) {
		t.Errorf("with zones:\n%s", got)
	}
}
