//go:build deploy

package kubernetes_test

import (
	"maps"
	"slices"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

// A required spread would leave the pods of an existing release pending, on machines without zone labels or with
// volumes in one zone.
func TestPodsPreferDifferentZonesAndLearnTheirOwn(t *testing.T) {
	m := render(t, "tx", "--values=testdata/agents.yaml")
	for _, set := range append([]*apps.StatefulSet{&m.set}, m.agents...) {
		pod := set.Spec.Template
		spread := pod.Spec.TopologySpreadConstraints
		if len(spread) != 1 || spread[0].TopologyKey != core.LabelTopologyZone || spread[0].WhenUnsatisfiable != core.ScheduleAnyway ||
			!maps.Equal(spread[0].LabelSelector.MatchLabels, pod.Labels) {
			t.Errorf("%s has the constraints %+v", set.Name, spread)
		}
		if !slices.ContainsFunc(pod.Spec.Containers[0].Env, func(v core.EnvVar) bool {
			return v.Name == "ASSENT_ZONE" && v.ValueFrom.FieldRef.FieldPath == "metadata.labels['"+core.LabelTopologyZone+"']"
		}) {
			t.Errorf("%s does not get its zone", set.Name)
		}
	}
}

// Kubernetes rejects two constraints with the same key and action.
func TestOwnSpreadConstraintsAreKept(t *testing.T) {
	for key, want := range map[string]int{core.LabelTopologyZone: 1, core.LabelHostname: 2} {
		own := `topologySpreadConstraints=[{"maxSkew":2,"topologyKey":"` + key + `","whenUnsatisfiable":"ScheduleAnyway"}]`
		m := render(t, "tx", "--set-json="+own, "--set=agents.bank.kind=redis", "--set-json=agents.bank."+own)
		for _, set := range []*apps.StatefulSet{&m.set, m.agents[0]} {
			if got := set.Spec.Template.Spec.TopologySpreadConstraints; len(got) != want || got[0].MaxSkew != 2 {
				t.Errorf("%s with a constraint for %s has %+v", set.Name, key, got)
			}
		}
	}
}

// Server-side apply rejects a variable that is listed twice, and the variable would override the setting.
func TestOwnZoneReplacesTheLabel(t *testing.T) {
	for value, want := range map[string]int{`extraEnv=[{"name":"ASSENT_ZONE","value":"a"}]`: 1, `settings.zone="a"`: 0} {
		env := render(t, "tx", "--set-json="+value).set.Spec.Template.Spec.Containers[0].Env
		if got := slices.DeleteFunc(env, func(v core.EnvVar) bool { return v.Name != "ASSENT_ZONE" }); len(got) != want {
			t.Errorf("%s gives %+v", value, got)
		}
	}
}
