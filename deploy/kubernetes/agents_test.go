//go:build deploy

package kubernetes_test

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

func selects(selector, labels map[string]string) bool {
	for name, value := range selector {
		if labels[name] != value {
			return false
		}
	}
	return true
}

func TestChartRendersAgentsFromValues(t *testing.T) {
	m := render(t, "tx", "--values=testdata/agents.yaml")
	kinds, pods := map[string]string{}, map[string]core.PodTemplateSpec{}
	for _, d := range m.agents {
		service, pod := strings.TrimPrefix(d.Name, "tx-agent-"), d.Spec.Template
		c := pod.Spec.Containers[0]
		kinds[service], pods[service] = c.Args[1], pod
		var routes []string
		for _, s := range m.services {
			if selects(s.Spec.Selector, pod.Labels) {
				routes = append(routes, s.Name)
			}
		}
		for what, holds := range map[string]bool{
			"only its own Service selects it": slices.Equal(routes, []string{d.Spec.ServiceName}),
			"it is not counted as a node":     !selects(m.budget.Spec.Selector.MatchLabels, pod.Labels),
			"each pod registers its own name": slices.Contains(c.Args, "--service="+service) && slices.Contains(c.Args, "--advertise=https://$(POD_NAME)."+d.Spec.ServiceName+".$(POD_NAMESPACE).svc.cluster.local:7081"),
			"it can pull the nodes' image":    c.Image == m.set.Spec.Template.Spec.Containers[0].Image && len(pod.Spec.ImagePullSecrets) == 1,
			"it is as restricted as a node":   reflect.DeepEqual(c.SecurityContext, m.set.Spec.Template.Spec.Containers[0].SecurityContext) && *pod.Spec.SecurityContext.RunAsNonRoot,
			"it lacks the nodes' keys":        !slices.ContainsFunc(pod.Spec.Volumes, func(v core.Volume) bool { return v.Secret != nil && v.Secret.SecretName == "tx" }),
			"it has its replicas":             *d.Spec.Replicas == max(map[string]int32{"bank": 3}[service], 1),
		} {
			if !holds {
				t.Errorf("%s: not true: %s", service, what)
			}
		}
	}
	if want := (map[string]string{"bank": "postgres", "billing": "mysql", "coupons": "redis", "events": "kafka", "audit": "nats", "mail": "rabbitmq"}); !maps.Equal(kinds, want) {
		t.Fatalf("agents %v, want %v", kinds, want)
	}
	args := pods["billing"].Spec.Containers[0].Args
	if want := []string{"--isolation=read committed", "--max-in-flight=2000000", "--require-keys=true"}; !slices.Equal(args[len(args)-3:], want) {
		t.Errorf("settings became %q", args)
	}
	bank := pods["bank"].Spec
	const operations = "operations:\n  ping: {statements: [{sql: \"SELECT '{{x}}' WHERE 1 < 2\"}]}\n"
	if len(m.operations) != 1 || m.operations[0].Data["operations.yaml"] != operations || bank.Volumes[1].ConfigMap.Name != m.operations[0].Name ||
		!slices.Contains(bank.Containers[0].Args, "--operations="+bank.Containers[0].VolumeMounts[1].MountPath+"/operations.yaml") {
		t.Errorf("the operations %+v do not reach %+v", m.operations, bank)
	}
	if p := pods["coupons"]; p.Spec.Volumes[0].Secret.SecretName != "keys" || p.Spec.Containers[0].Resources.Limits.Memory().String() != "128Mi" ||
		len(p.Annotations) != 1 || len(p.Spec.NodeSelector) != 1 || len(p.Spec.Tolerations) != 1 {
		t.Errorf("the pod does not match the values: %+v", p)
	}
	if !reflect.DeepEqual(m.set, render(t, "tx", "--set=imagePullSecrets[0].name=registry").set) {
		t.Error("adding agents restarts the nodes")
	}
}

func TestAgentsGetADisruptionBudgetOnRequest(t *testing.T) {
	if m := render(t, "tx", "--values=testdata/agents.yaml"); len(m.agentBudgets) > 0 {
		t.Error("an upgrade would add a budget beside the user's own")
	}
	m := render(t, "tx", "--values=testdata/agents.yaml", "--set=agents.bank.disruptionBudget=true,agents.mail.disruptionBudget=true")
	if len(m.agentBudgets) != 1 {
		t.Fatalf("%d budgets, want 1: mail has a single pod", len(m.agentBudgets))
	}
	budget := m.agentBudgets[0].Spec
	if budget.MaxUnavailable.IntValue() != 1 || *budget.UnhealthyPodEvictionPolicy != "AlwaysAllow" {
		t.Errorf("the budget is %+v", budget)
	}
	for _, set := range append(m.agents, &m.set) {
		if got := selects(budget.Selector.MatchLabels, set.Spec.Template.Labels); got != (set.Name == "tx-agent-bank") {
			t.Errorf("the budget covers %s: %t", set.Name, got)
		}
	}
}

func TestChartRendersAgentsInsideTheNodes(t *testing.T) {
	const values = "--set=agents.events.inside=true,agents.billing.inside=true,agents.billing.port=7082,agents.billing.operations=first"
	m := render(t, "tx", "--values=testdata/agents.yaml", values)
	if len(m.agents) != 4 {
		t.Errorf("%d agents have pods of their own, want 4", len(m.agents))
	}
	for _, setting := range []string{"service: events", "listen: :7081", "listen: :7082", "max-in-flight: 2000000", "log-format: json"} {
		if file := m.settings.Data["assent.yaml"]; !strings.Contains(file, setting+"\n") {
			t.Errorf("the nodes' file lacks %q:\n%s", setting, file)
		}
	}
	for change, restarts := range map[string]bool{"agents.billing.operations=other": false, "agents.billing.settings.max-connections=8": true} {
		changed := render(t, "tx", "--values=testdata/agents.yaml", values, "--set="+change)
		if got := !reflect.DeepEqual(m.set, changed.set); got != restarts {
			t.Errorf("%s restarts the nodes: %t, want %t", change, got, restarts)
		}
	}
}

func TestBadAgentsAreRejected(t *testing.T) {
	const inside = "agents.a.kind=redis,agents.a.inside=true,"
	for value, named := range map[string]string{
		"agents.a.kind=oracle":                              "kind",
		"agents.a.secretName=keys":                          "kind",
		"agents.Bank_1.kind=mysql":                          "Bank_1",
		"agents." + strings.Repeat("a", 60) + ".kind=mysql": "longer than 52",
		"agents.a.kind=redis,agents.a.operations=x":         "only for the kinds",
		"agents.a.kind=redis,agents.a.replicas=0":           "replicas",
		"agents.a.kind=redis,agents.a.settings.dsn=x":       "the agent's Secret",
		"agents.a.kind=redis,agents.a.settings.listen=:1":   "agents.a.settings.listen",

		"agents.a.kind=redis,agents.a.port=7082":            "only for an agent inside",
		inside + "agents.a.replicas=2":                      "agents.a.replicas",
		inside + "agents.a.operations=x":                    "only for the kinds",
		inside + "agents.a.port=7070":                       "as the node does",
		inside + "agents.b.kind=redis,agents.b.inside=true": "another agents.b.port",
		inside + "agents.a.settings.dsn=x":                  "the agent's Secret",
		inside + "agents.a.settings.advertise=x":            "agents.a.settings.advertise",
	} {
		if _, err := helm(t, "template", "assent", chart, "--set", value); err == nil || !strings.Contains(err.Error(), named) {
			t.Errorf("%s: error = %v, want one that names the value", value, err)
		}
	}
}
