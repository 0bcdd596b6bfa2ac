//go:build deploy

package kubernetes_test

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"testing"

	core "k8s.io/api/core/v1"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestFullnameOverrideReplacesTheReleaseEverywhere(t *testing.T) {
	all := []string{chart, "--values=testdata/agents.yaml", "--set=zoneLookupImage=curl,podMonitor.enabled=true,agents.mail.inside=true"}
	want := testkit.Value(helm(t, append([]string{"template", "tx"}, all...)...))(t)
	got := testkit.Value(helm(t, append([]string{"template", "shop", "--set=fullnameOverride=tx"}, all...)...))(t)
	if got != want {
		t.Errorf("the manifests differ from those of the release tx:\n%s", got)
	}
}

func TestPodValuesReachNodesAndAgents(t *testing.T) {
	m := render(t, "tx", "--set=podLabels.team=nodes,priorityClassName=nodes",
		"--set=agents.a.kind=redis,agents.a.podLabels.team=agents,agents.a.priorityClassName=agents",
		"--set=podSecurityContext.runAsUser=1000680000,podSecurityContext.runAsGroup=0,securityContext.readOnlyRootFilesystem=false")
	for who, template := range map[string]core.PodTemplateSpec{"nodes": m.set.Spec.Template, "agents": m.agents[0].Spec.Template} {
		pod, container := template.Spec.SecurityContext, template.Spec.Containers[0].SecurityContext
		for what, holds := range map[string]bool{
			"labels":         template.Labels["team"] == who && template.Labels["app.kubernetes.io/instance"] == "tx",
			"priority":       template.Spec.PriorityClassName == who,
			"given fields":   *pod.RunAsUser == 1000680000 && *pod.RunAsGroup == 0 && !*container.ReadOnlyRootFilesystem,
			"default fields": *pod.FSGroup == 65532 && *pod.RunAsNonRoot && !*container.AllowPrivilegeEscalation,
		} {
			if !holds {
				t.Errorf("%s: does not match the values: %s", who, what)
			}
		}
	}
	if m.set.Spec.Selector.MatchLabels["team"] != "" || m.agents[0].Spec.Selector.MatchLabels["team"] != "" {
		t.Error("podLabels changed a selector, which is immutable")
	}
}

func TestPlatformCanAssignTheIDs(t *testing.T) {
	m := render(t, "tx", "--set=platformAssignsIDs=true")
	if c := m.set.Spec.Template.Spec.SecurityContext; c.RunAsUser != nil || c.RunAsGroup != nil || c.FSGroup != nil || !*c.RunAsNonRoot {
		t.Errorf("the security context is %v", c)
	}
}

// helm upgrade --reuse-values renders the templates with the values.yaml of the installed chart.
func TestValuesOfAnOlderChartRenderTheSame(t *testing.T) {
	dir := t.TempDir()
	testkit.NoError(t, os.CopyFS(dir, os.DirFS(chart)))
	file := filepath.Join(dir, "values.yaml")
	added := regexp.MustCompile(`(?m)^(fullnameOverride|podMonitor|platformAssignsIDs|\w+Context|priorityClassName|podLabels):.*(\n .*)*`)
	testkit.NoError(t, os.WriteFile(file, added.ReplaceAll(testkit.Value(os.ReadFile(file))(t), nil), 0o600))
	text := testkit.Value(helm(t, "template", "tx", dir, "--values=testdata/agents.yaml"))(t)
	if !reflect.DeepEqual(decode(t, text), render(t, "tx", "--values=testdata/agents.yaml")) {
		t.Errorf("the manifests differ from the defaults:\n%s", text)
	}
	const oneID = "--set=podSecurityContext.runAsUser=1000"
	text = testkit.Value(helm(t, "template", "tx", dir, oneID))(t)
	if !reflect.DeepEqual(decode(t, text), render(t, "tx", oneID)) {
		t.Errorf("setting one id changed the others:\n%s", text)
	}
}

func TestChartIsAnOptionalSubchart(t *testing.T) {
	const parent = `{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: assent, version: "*", condition: assent.enabled}]}`
	dir := t.TempDir()
	testkit.NoError(t, os.CopyFS(filepath.Join(dir, "charts", "assent"), os.DirFS(chart)))
	testkit.NoError(t, os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte(parent), 0o600))
	testkit.NoError(t, os.WriteFile(filepath.Join(dir, "values.yaml"), []byte("assent: {platformAssignsIDs: true}"), 0o600))
	for enabled, want := range map[string]*manifests{"true": render(t, "tx", "--set=platformAssignsIDs=true"), "false": {}} {
		text := testkit.Value(helm(t, "template", "shop", dir, "--set=assent.fullnameOverride=tx,assent.enabled="+enabled))(t)
		if !reflect.DeepEqual(decode(t, text), want) {
			t.Errorf("enabled=%s renders:\n%s", enabled, text)
		}
	}
}

// Without a policy, Kubernetes always pulls the tag "latest", which fails for an image that was loaded into the machines.
func TestRestorePullsItsImageAsTheNodesDo(t *testing.T) {
	restore := decode(t, string(testkit.Value(os.ReadFile("restore.yaml"))(t))).pod.Spec.Containers[0]
	if want := render(t, "tx").set.Spec.Template.Spec.Containers[0].ImagePullPolicy; restore.ImagePullPolicy != want {
		t.Errorf("the pull policy is %q, want %q", restore.ImagePullPolicy, want)
	}
}
