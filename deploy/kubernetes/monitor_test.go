//go:build deploy

package kubernetes_test

import (
	"maps"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

// podMonitor has the fields of Prometheus Operator's resource that the chart may use. It lacks those that copy a
// pod's labels to its metrics, because a pod may have the label "service".
type podMonitor struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Metadata   struct {
		Name   string            `json:"name"`
		Labels map[string]string `json:"labels"`
	} `json:"metadata"`
	Spec struct {
		Selector struct {
			MatchLabels map[string]string `json:"matchLabels"`
		} `json:"selector"`
		Endpoints []metricsEndpoint `json:"podMetricsEndpoints"`
	} `json:"spec"`
}

type metricsEndpoint struct {
	Port     string `json:"port"`
	Scheme   string `json:"scheme"`
	Interval string `json:"interval"`
	TLS      struct {
		ServerName string `json:"serverName"`
		CA         struct {
			Secret core.SecretKeySelector `json:"secret"`
		} `json:"ca"`
	} `json:"tlsConfig"`
	Authorization struct {
		Credentials core.SecretKeySelector `json:"credentials"`
	} `json:"authorization"`
	Relabelings []struct {
		Action       string   `json:"action"`
		TargetLabel  string   `json:"targetLabel"`
		Replacement  string   `json:"replacement"`
		SourceLabels []string `json:"sourceLabels"`
	} `json:"relabelings"`
}

func TestPodMonitorLabelsTheNodesForTheAlerts(t *testing.T) {
	if render(t, "tx").monitor.Kind != "" {
		t.Error("the default values need Prometheus Operator")
	}
	m := render(t, "tx", "--namespace=shop", "--values=testdata/agents.yaml",
		"--set=podMonitor.enabled=true,podMonitor.labels.release=metrics,podMonitor.secretName=scraper")
	selector, endpoint := m.monitor.Spec.Selector.MatchLabels, m.monitor.Spec.Endpoints[0]
	if !selects(selector, m.set.Spec.Template.Labels) || selects(selector, m.agents[0].Spec.Template.Labels) {
		t.Errorf("%v must select the nodes, and no agent", selector)
	}
	if m.monitor.Metadata.Labels["release"] != "metrics" || endpoint.Authorization.Credentials.Name != "scraper" {
		t.Errorf("the monitor does not match the values: %+v", m.monitor)
	}
	labels := map[string]string{}
	for _, r := range endpoint.Relabelings {
		labels[r.TargetLabel] = r.Replacement + strings.Join(r.SourceLabels, ";")
	}
	if want := (map[string]string{"job": "assent/shop/tx", "instance": "__meta_kubernetes_pod_name"}); !maps.Equal(labels, want) {
		t.Errorf("the targets get the labels %v, want %v", labels, want)
	}
}
