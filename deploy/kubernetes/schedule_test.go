//go:build deploy && linux

package kubernetes_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
	core "k8s.io/api/core/v1"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// unzonedCommit has the last released chart that knew no zones.
const unzonedCommit = "8260a213"

// testZones upgrades a release whose volumes defy any spread: two are in one zone, and one is on a machine without a zone.
func testZones(t *testing.T, c *controlPlane) {
	const namespace = "zones"
	c.start(t, "kube-scheduler", "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false")
	zones := map[string]string{"m0": "a", "m1": "a", "m2": "", "m3": "a", "m4": "a", "m5": "b", "m6": "123"}
	for machine, zone := range zones {
		c.addMachine(t, machine, zone)
	}
	r := c.newRelease(t, namespace)
	r.scheduled = true
	for i, machines := range []string{"m0", "m1", "m2", "m3, m4, m5, m6", "m3, m4, m5, m6"} {
		r.addVolume(fmt.Sprint("data-assent-", i), machines)
	}
	r.install(extractChart(t, unzonedCommit), "--set", "agents.bank.kind=redis")

	testkit.NoError(t, r.upgrade("--set", "image.tag=next"))
	r.awaitRollout()
	deploytest.Await(t, "the upgraded agent", func() error {
		r.sync()
		var agent core.Pod
		err := r.call("GET", r.path("pods/assent-agent-bank-0"), "", &agent)
		if err != nil || agent.Spec.NodeName == "" || len(agent.Spec.TopologySpreadConstraints) == 0 {
			return fmt.Errorf("it is on %q: %w", agent.Spec.NodeName, err)
		}
		return nil
	})

	t.Log("New pods go to the empty zones, and all pods can look up their zone")
	testkit.NoError(t, r.upgrade("--set", "replicas=5", "--set", "zoneLookupImage=curl"))
	r.awaitRollout()
	var found []string
	for i := range 5 {
		var pod core.Pod
		testkit.NoError(t, r.call("GET", r.path(fmt.Sprint("pods/assent-", i)), "", &pod))
		settings, err := r.lookUpZone(&pod)
		testkit.NoError(t, err)
		if settings["zone"] != zones[pod.Spec.NodeName] || settings["log-format"] != "json" {
			t.Errorf("%s on %s has the settings %v", pod.Name, pod.Spec.NodeName, settings)
		}
		found = append(found, zones[pod.Spec.NodeName])

		pod.Spec.ServiceAccountName = "default"
		if settings, err := r.lookUpZone(&pod); err == nil {
			t.Errorf("without its role, %s starts with %v", pod.Name, settings)
		}
	}
	if !slices.Contains(found, "b") || !slices.Contains(found, "123") {
		t.Errorf("the pods are in the zones %q", found)
	}
}

func (c *controlPlane) addMachine(t *testing.T, name, zone string) {
	labels := core.LabelHostname + ": " + name
	if zone != "" {
		labels += fmt.Sprintf(", %s: %q", core.LabelTopologyZone, zone)
	}
	testkit.NoError(t, c.call("POST", "/api/v1/nodes", fmt.Sprintf(`
metadata: {name: %s, labels: {%s}}
status: {capacity: {cpu: 64, memory: 256Gi, pods: 100}}`, name, labels), nil))
	testkit.NoError(t, c.call("PATCH", "/api/v1/nodes/"+name, `{"spec":{"taints":null}}`, nil)) // a new machine is tainted as not ready
}

// addVolume binds a claim to a volume that only some machines can attach.
func (r *release) addVolume(claim, machines string) {
	testkit.NoError(r.t, r.call("POST", "/api/v1/persistentvolumes", fmt.Sprintf(`
metadata: {name: %s}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /data}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: %s, operator: In, values: [%s]}]}]}}`,
		claim, core.LabelHostname, machines), nil))
	testkit.NoError(r.t, r.call("POST", r.path("persistentvolumeclaims"), fmt.Sprintf(`
metadata: {name: %s, annotations: {pv.kubernetes.io/bind-completed: "yes"}}
spec: {volumeName: %[1]s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}`, claim), nil))
}

// lookUpZone runs the command of a pod's init container against the API server, and returns the settings that the node gets.
func (r *release) lookUpZone(pod *core.Pod) (settings map[string]any, err error) {
	t, lookup := r.t, pod.Spec.InitContainers[0]
	var issued struct{ Status struct{ Token string } }
	testkit.NoError(t, r.call("POST", r.path("serviceaccounts/"+pod.Spec.ServiceAccountName+"/token"), "spec: {}", &issued))
	var original core.ConfigMap
	testkit.NoError(t, r.call("GET", r.path("configmaps/assent"), "", &original))

	dirs, moves := map[string]string{}, []string{"https://kubernetes.default.svc", r.url}
	for _, m := range lookup.VolumeMounts {
		dirs[m.Name] = t.TempDir()
		moves = append(moves, m.MountPath, dirs[m.Name])
	}
	testkit.NoError(t, os.WriteFile(filepath.Join(dirs["settings"], "assent.yaml"), []byte(original.Data["assent.yaml"]), 0o600))
	testkit.NoError(t, os.WriteFile(filepath.Join(dirs["zone-lookup"], "token"), []byte(issued.Status.Token), 0o600))
	testkit.NoError(t, os.Link(filepath.Join(r.dir, "ca.pem"), filepath.Join(dirs["zone-lookup"], "ca.crt")))
	cmd := exec.CommandContext(t.Context(), lookup.Command[0], lookup.Command[1], strings.NewReplacer(moves...).Replace(lookup.Command[2]))
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "MACHINE=" + pod.Spec.NodeName}
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}

	mounts := pod.Spec.Containers[0].VolumeMounts
	at := slices.IndexFunc(mounts, func(m core.VolumeMount) bool { return m.MountPath == "/etc/assent/settings" })
	text, err := os.ReadFile(filepath.Join(dirs[mounts[at].Name], "assent.yaml"))
	testkit.NoError(t, err)
	testkit.NoError(t, yaml.Unmarshal(text, &settings))
	return settings, nil
}
