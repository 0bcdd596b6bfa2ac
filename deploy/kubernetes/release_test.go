//go:build deploy && linux

package kubernetes_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// release is an installation of the chart on a real control plane. It stands in for the kubelets:
// no container runs, and a pod is ready unless the test says otherwise. It records each pod that
// the controller deletes.
type release struct {
	*controlPlane
	t         *testing.T
	namespace string
	pods      map[string]*podState

	down     string // this pod is not ready
	stalled  bool   // no pod becomes ready
	realTime bool   // pods wait for the initial delay of their readiness probe

	scheduled bool // a scheduler runs, and a pod is not ready without a machine

	deleted []string // in order
	unsafe  []string // deletions of a ready pod while another was unready or, with realTime, too new
}

type podState struct {
	uid     string
	started time.Time
	ready   bool
}

// dnsCache is how long other pods may still resolve a new pod's name to its former address.
const dnsCache = 30 * time.Second

func (c *controlPlane) install(t *testing.T, namespace, chart string, flags ...string) *release {
	r := c.newRelease(t, namespace)
	r.install(chart, flags...)
	return r
}

func (c *controlPlane) newRelease(t *testing.T, namespace string) *release {
	r := &release{controlPlane: c, t: t, namespace: namespace, pods: map[string]*podState{}}
	testkit.NoError(t, c.call("POST", "/api/v1/namespaces", "metadata: {name: "+namespace+", labels: {pod-security.kubernetes.io/enforce: restricted}}", nil))
	return r
}

func (r *release) install(chart string, flags ...string) {
	testkit.NoError(r.t, r.helm(r.t, append([]string{"-n", r.namespace, "install", "assent", chart}, flags...)...))
	r.awaitRollout()
	for _, p := range r.pods {
		p.started = time.Time{} // long ago
	}
}

func (r *release) upgrade(flags ...string) error {
	return r.helm(r.t, append([]string{"-n", r.namespace, "upgrade", "assent", *upgradeTo, "--reuse-values"}, flags...)...)
}

func (r *release) path(rest string) string { return "/api/v1/namespaces/" + r.namespace + "/" + rest }

func (r *release) setPath() string {
	return "/apis/apps/v1/namespaces/" + r.namespace + "/statefulsets/assent"
}

// restart is kubectl rollout restart.
func (r *release) restart() {
	testkit.NoError(r.t, r.call("PATCH", r.setPath(), fmt.Sprintf(`{"spec":{"template":{"metadata":{"annotations":{"restartedAt":%q}}}}}`, time.Now()), nil))
}

// sync notes which pods are gone, and reports the status of the others.
func (r *release) sync() {
	var list core.PodList
	testkit.NoError(r.t, r.call("GET", r.path("pods"), "", &list))
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(r.pods))) {
		if uid := r.pods[name].uid; uid != "" && !slices.ContainsFunc(list.Items, func(p core.Pod) bool { return string(p.UID) == uid }) {
			r.noteDeletion(name)
		}
	}
	for _, pod := range list.Items {
		if r.scheduled && pod.DeletionTimestamp != nil { // a pod on a machine stays until its kubelet confirms
			confirmation := fmt.Sprintf("kind: DeleteOptions\napiVersion: v1\ngracePeriodSeconds: 0\npreconditions: {uid: %q}", pod.UID)
			_ = r.call("DELETE", r.path("pods/"+pod.Name), confirmation, nil) // it may be gone already
			continue
		}
		if r.scheduled && pod.Spec.NodeName == "" {
			continue
		}
		p := r.pods[pod.Name]
		if p == nil || p.uid != string(pod.UID) {
			p = &podState{uid: string(pod.UID), started: time.Now()}
			r.pods[pod.Name] = p
		}
		delay := time.Duration(pod.Spec.Containers[0].ReadinessProbe.InitialDelaySeconds) * time.Second
		ready := pod.Name != r.down && (p.ready || !r.stalled) && (!r.realTime || time.Since(p.started) >= delay)
		if ready == p.ready {
			continue
		}
		err := r.call("PATCH", r.path("pods/"+pod.Name+"/status"), fmt.Sprintf(
			`{"metadata":{"uid":%q},"status":{"phase":"Running","conditions":[{"type":"Ready","status":%q,"lastTransitionTime":%q}]}}`,
			pod.UID, map[bool]string{true: "True", false: "False"}[ready], time.Now().Format(time.RFC3339)), nil)
		if err == nil { // otherwise it was deleted meanwhile
			p.ready = ready
		}
	}
}

func (r *release) noteDeletion(name string) {
	gone := r.pods[name]
	for other, p := range r.pods {
		switch age := time.Since(p.started); {
		case other == name || !gone.ready:
		case !p.ready:
			r.unsafe = append(r.unsafe, fmt.Sprintf("%s was deleted while %s was not ready", name, other))
		case r.realTime && age < dnsCache:
			r.unsafe = append(r.unsafe, fmt.Sprintf("%s was deleted %v after %s started", name, age.Round(time.Millisecond), other))
		}
	}
	r.deleted = append(r.deleted, name)
	*gone = podState{} // counts as unready until it is recreated
}

// await runs the kubelets until the StatefulSet, as the controller has last seen it, meets a condition.
// The controller writes the status after it has tried to delete a pod, so that attempt is over by then.
func (r *release) await(what string, holds func(apps.StatefulSet) bool) {
	r.t.Helper()
	deploytest.Await(r.t, what, func() error {
		var set apps.StatefulSet
		testkit.NoError(r.t, r.call("GET", r.setPath(), "", &set))
		r.sync()
		if set.Status.ObservedGeneration != set.Generation || !holds(set) {
			return fmt.Errorf("deleted %v, status %+v", r.deleted, set.Status)
		}
		return nil
	})
}

func (r *release) awaitRollout() {
	r.t.Helper()
	r.await("the rollout", func(s apps.StatefulSet) bool {
		n := *s.Spec.Replicas
		return s.Status.Replicas == n && s.Status.ReadyReplicas == n && s.Status.UpdatedReplicas == n
	})
}

func (r *release) fail(pod string) {
	r.t.Helper()
	r.down = pod
	r.await(pod+" to be down", func(s apps.StatefulSet) bool { return s.Status.ReadyReplicas == *s.Spec.Replicas-1 })
}

func (r *release) awaitDeletion(pod string) {
	r.t.Helper()
	r.await("the deletion of "+pod, func(apps.StatefulSet) bool { return slices.Contains(r.deleted, pod) })
}

func (r *release) expectSafe(deleted ...string) {
	r.t.Helper()
	if len(r.unsafe) > 0 || !slices.Equal(r.deleted, deleted) {
		r.t.Fatalf("deleted %v, want %v; unsafe: %q", r.deleted, deleted, r.unsafe)
	}
	r.deleted = nil
}
