//go:build deploy

// Package kubernetes_test checks the Helm chart and the plain manifests generated from it.
package kubernetes_test

import (
	"encoding/json"
	"errors"
	"flag"
	"io"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	strict "sigs.k8s.io/json"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const chart = "../helm/assent"

var update = flag.Bool("update", false, "write assent.yaml from the chart")

// helm runs helm. On failure, the error contains its standard error.
func helm(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "helm", append(args, "--kube-version=1.30.0")...)
	if cmd.Err != nil {
		t.Fatal("install helm (https://helm.sh/docs/intro/install/):", cmd.Err)
	}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = errors.New(string(out) + string(exit.Stderr))
	}
	return string(out), err
}

type manifests struct {
	set      apps.StatefulSet
	settings core.ConfigMap
	budget   policy.PodDisruptionBudget
	services []*core.Service

	agents     []*apps.StatefulSet
	operations []*core.ConfigMap // of the agents

	agentBudgets []*policy.PodDisruptionBudget
	monitor      podMonitor

	// Only restore.yaml has these.
	pod   core.Pod
	claim core.PersistentVolumeClaim
}

func render(t *testing.T, release string, flags ...string) *manifests {
	t.Helper()
	text, err := helm(t, append([]string{"template", release, chart}, flags...)...)
	testkit.NoError(t, err)
	return decode(t, text)
}

// decode rejects unknown and duplicate fields, as the API server does.
func decode(t *testing.T, text string) *manifests {
	t.Helper()
	m := &manifests{}
	for documents := yaml.NewDecoder(strings.NewReader(text)); ; {
		var document map[string]any
		err := documents.Decode(&document)
		if errors.Is(err, io.EOF) {
			return m
		}
		testkit.NoError(t, err)
		var into any
		metadata, _ := document["metadata"].(map[string]any)
		labels, _ := metadata["labels"].(map[string]any)
		ofAgent := labels["app.kubernetes.io/name"] == "assent-agent"
		switch kind := [2]any{document["apiVersion"], document["kind"]}; kind {
		case [2]any{"apps/v1", "StatefulSet"}:
			if into = &m.set; ofAgent {
				agent := &apps.StatefulSet{}
				into, m.agents = agent, append(m.agents, agent)
			}
		case [2]any{"v1", "ConfigMap"}:
			if into = &m.settings; ofAgent {
				file := &core.ConfigMap{}
				into, m.operations = file, append(m.operations, file)
			}
		case [2]any{"policy/v1", "PodDisruptionBudget"}:
			if into = &m.budget; ofAgent {
				budget := &policy.PodDisruptionBudget{}
				into, m.agentBudgets = budget, append(m.agentBudgets, budget)
			}
		case [2]any{"monitoring.coreos.com/v1", "PodMonitor"}:
			into = &m.monitor
		case [2]any{"v1", "Pod"}:
			into = &m.pod
		case [2]any{"v1", "PersistentVolumeClaim"}:
			into = &m.claim
		case [2]any{"v1", "Service"}:
			service := &core.Service{}
			into, m.services = service, append(m.services, service)
		default:
			t.Fatal("no type for", kind)
		}
		asJSON, err := json.Marshal(document)
		testkit.NoError(t, err)
		faults, err := strict.UnmarshalStrict(asJSON, into)
		testkit.NoError(t, errors.Join(append(faults, err)...))
	}
}

func TestChartPassesHelmLint(t *testing.T) {
	_, err := helm(t, "lint", "--strict", chart)
	testkit.NoError(t, err)
}

func TestPlainManifestsAreThoseOfTheChart(t *testing.T) {
	const command = "go -C deploy test -tags deploy ./kubernetes -run Plain -update"
	if *update {
		text, err := helm(t, "template", "assent", chart)
		testkit.NoError(t, err)
		head := "# Three nodes. They need a Secret and an image: see " + chart + "/README.md.\n# Generated from the chart by: " + command + "\n"
		testkit.NoError(t, os.WriteFile("assent.yaml", []byte(head+text), 0o644))
	}
	plain, err := os.ReadFile("assent.yaml")
	testkit.NoError(t, err)
	if !reflect.DeepEqual(decode(t, string(plain)), render(t, "assent")) { // versions of helm differ in blank lines
		t.Error("assent.yaml differs from the chart: run", command)
	}
}

func TestValuesReachTheManifests(t *testing.T) {
	m := render(t, "tx", "--values=testdata/values.yaml")
	template := m.set.Spec.Template
	pod, c := template.Spec, template.Spec.Containers[0]
	claim := m.set.Spec.VolumeClaimTemplates[0].Spec
	apart := pod.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution[0].PodAffinityTerm
	for what, holds := range map[string]bool{
		"image":             c.Image == "registry.example.com/assent:1.2.3" && c.ImagePullPolicy == core.PullAlways && len(pod.ImagePullSecrets) == 1,
		"secret":            pod.Volumes[1].Secret.SecretName == "keys",
		"settings":          strings.Contains(m.settings.Data["assent.yaml"], "transactions-retained: 2000000\n"),
		"their checksum":    template.Annotations["checksum/settings"] != render(t, "tx").set.Spec.Template.Annotations["checksum/settings"],
		"grace period":      slices.Contains(c.Args, "--shutdown-timeout=60s") && *pod.TerminationGracePeriodSeconds > 60+c.Lifecycle.PreStop.Sleep.Seconds,
		"memory":            slices.Contains(c.Env, core.EnvVar{Name: "GOMEMLIMIT", Value: "2048MiB"}),
		"storage":           *claim.StorageClassName == "ssd" && claim.Resources.Requests.Storage().String() == "50Gi",
		"domain":            slices.Contains(c.Args, "--advertise-peer=$(POD_NAME).tx-nodes.$(POD_NAMESPACE).svc.example.test:7072"),
		"anti-affinity":     maps.Equal(apart.LabelSelector.MatchLabels, template.Labels),
		"disruption budget": maps.Equal(m.budget.Spec.Selector.MatchLabels, template.Labels) && m.budget.Spec.MaxUnavailable.IntValue() == 1,
		"scheduling":        len(pod.NodeSelector) == 1 && len(pod.Tolerations) == 1 && len(pod.TopologySpreadConstraints) == 1,
		"extras":            len(template.Annotations) == 2 && len(c.Env) == 5 && len(c.VolumeMounts) == 4 && len(pod.Volumes) == 3,
	} {
		if !holds {
			t.Error("does not match the values:", what)
		}
	}
}

func TestBadValuesAreRejected(t *testing.T) {
	for value, named := range map[string]string{
		"replicas=2": "replicas", "replicaCount=5": "replicaCount", "resources.limits.memory=1G": "memory",
		"antiAffinity=soft": "antiAffinity", "settings.secure=false": "settings.secure",
		"settings.agents[0].postgres.service=bank": "settings.agents",
		"fullnameOverride=Tx_1":                    "fullnameOverride", "enabled=false": "condition assent.enabled",
		`podLabels.app\.kubernetes\.io/name=shop`: "podLabels",
	} {
		if _, err := helm(t, "template", "assent", chart, "--set", value); err == nil || !strings.Contains(err.Error(), named) {
			t.Errorf("%s: error = %v, want one that names the value", value, err)
		}
	}
}
