//go:build deploy && linux

package kubernetes_test

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"syscall"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	namespace = "assent"
	domain    = "." + namespace + ".svc.cluster.local"
)

// kubernetes simulates the StatefulSet controller and cluster DNS. A Service's name resolves
// directly to its pods. It is harsher than real Kubernetes: it ignores preStop and a probe's
// initial delay, and never restarts a container.
type kubernetes struct {
	*deploytest.Network
	*manifests
	t         *testing.T
	pods      map[string]*pod
	claims    map[string]string // the directory of each claim
	secrets   map[string]map[string]string
	projected string
}

func (k *kubernetes) podNames() (names []string) {
	for i := range *k.set.Spec.Replicas {
		names = append(names, fmt.Sprint(k.set.Name, "-", i))
	}
	return names
}

// scale starts and stops pods. A new pod gets a new address, and has no DNS name until observe
// runs.
func (k *kubernetes) scale() {
	for name := range k.pods {
		if !slices.Contains(k.podNames(), name) {
			k.deletePod(name)
		}
	}
	for _, name := range k.podNames() {
		if k.pods[name] != nil {
			continue
		}
		k.pods[name] = k.startPod(name)
		if k.set.Spec.PodManagementPolicy != apps.ParallelPodManagement {
			k.Await(name, k.observe)
		}
	}
}

// observe probes the pods, publishes their names, and reports those that are not ready.
func (k *kubernetes) observe() (unready error) {
	for _, p := range k.pods {
		if !p.runs() {
			k.t.Fatalf("%s has exited: %v", p.Name, p.Wait())
		}
		err := p.ready()
		unready = errors.Join(unready, err)
		var names []string
		for _, s := range k.services {
			if !maps.Equal(s.Spec.Selector, p.template.Labels) || err != nil && !s.Spec.PublishNotReadyAddresses {
				continue
			}
			names = append(names, s.Name+domain)
			if s.Name == k.set.Spec.ServiceName && s.Spec.ClusterIP == core.ClusterIPNone {
				names = append(names, p.Name+"."+s.Name+domain)
			}
		}
		p.Publish(names...)
	}
	return unready
}

// rollOut replaces the pods of an earlier template one by one, and returns when all are ready.
func (k *kubernetes) rollOut() {
	k.scale()
	for _, p := range k.pods { // before new ones find each other
		k.Await("the liveness of "+p.Name, p.live)
	}
	k.Await("all pods", k.observe)
	for _, name := range slices.Backward(k.podNames()) {
		if !reflect.DeepEqual(k.pods[name].template, k.set.Spec.Template) {
			k.deletePod(name)
			k.scale()
			k.Await("the new "+name, k.observe)
		}
	}
}

func (k *kubernetes) deletePod(name string) {
	if p := k.pods[name]; p.runs() {
		testkit.NoError(k.t, p.Stop(syscall.SIGTERM))
	}
	k.losePod(name)
}

// losePod simulates the failure of a pod's machine.
func (k *kubernetes) losePod(name string) {
	k.pods[name].Unplug()
	_ = k.pods[name].Stop(syscall.SIGKILL) // Stop reports the signal as an error
	delete(k.pods, name)
}
