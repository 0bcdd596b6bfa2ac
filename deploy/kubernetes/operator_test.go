//go:build deploy && linux

package kubernetes_test

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// operator runs the commands in the chart's README, sending Kubernetes commands to the
// simulator.
type operator struct {
	*kubernetes
	dir       string
	desk      *deploytest.Host
	forwarded string // the pod that 127.0.0.1 is forwarded to
	env       []string
	values    []string   // flags of helm
	applied   *manifests // by kubectl apply
}

// follow runs the commands under a heading.
func (o *operator) follow(heading string) {
	o.t.Helper()
	o.t.Log(heading)
	readme, err := os.ReadFile(chart + "/README.md")
	testkit.NoError(o.t, err)
	block := regexp.MustCompile("(?s)\n## " + heading + "\n.*?```sh\n(.*?)```").FindSubmatch(readme)
	if block == nil {
		o.t.Fatal("the README has no commands under", heading)
	}
	for line := range strings.Lines(string(block[1])) {
		o.do(line)
	}
}

func (o *operator) do(line string) {
	o.t.Helper()
	var args []string
	is := func(command string) bool {
		rest, ok := strings.CutPrefix(line, command)
		args = strings.Fields(rest)
		return ok
	}
	const kubectl = "kubectl -n " + namespace + " "
	switch {
	case is("export "):
		o.env = append(o.env, args...)
	case is("helm -n assent install assent deploy/helm/assent "), is("helm -n assent upgrade assent deploy/helm/assent --reset-then-reuse-values "):
		o.upgrade(args...)
	case is("kubectl create namespace " + namespace):
	case is("kubectl apply -f deploy/kubernetes/rollout-guard.yaml\n"): // TestChartRollsOutOnARealControlPlane covers it
	case is(kubectl + "create secret generic "):
		o.putSecret(args[0], strings.TrimPrefix(args[1], "--from-file="))
	case is(kubectl + "rollout status statefulset/assent "):
		o.rollOut()
	case is(kubectl + "port-forward pod/"):
		o.forwarded = args[0]
	case is(kubectl + "apply -f deploy/kubernetes/"):
		o.applied = decode(o.t, string(testkit.Value(os.ReadFile(args[0]))(o.t)))
	case is(kubectl + "attach -i "):
		o.runApplied(args[0], args[2])
	case is(kubectl + "wait pod/"), is(kubectl + "logs "): // runApplied waits for the pod, and checks its log
	case is(kubectl + "delete pvc "):
		for _, name := range args {
			delete(o.claims, name)
		}
	case is(kubectl + "delete pod "):
		for _, name := range args {
			if o.pods[name] != nil {
				o.deletePod(name)
			}
		}
	default:
		o.run(line)
	}
}

// runApplied runs the pod of restore.yaml, and pipes a file to it.
func (o *operator) runApplied(name, file string) {
	pod := o.applied.pod.Spec
	c, claim := pod.Containers[0], pod.Volumes[0].PersistentVolumeClaim.ClaimName
	if name != o.applied.pod.Name || claim != o.applied.claim.Name || !c.Stdin || !c.StdinOnce {
		o.t.Fatalf("no pod %s reads its input to the end, and has a claim: %+v", name, pod)
	}
	log, err := o.desk.Run(deploytest.Container{
		Command: append([]string{entrypoint}, c.Args...), Input: testkit.Value(os.ReadFile(filepath.Join(o.dir, file)))(o.t),
		UID: int(*pod.SecurityContext.RunAsUser), GID: int(*pod.SecurityContext.RunAsGroup), ReadOnly: *c.SecurityContext.ReadOnlyRootFilesystem,
		Mounts: []deploytest.Mount{{Source: o.Binary, Target: entrypoint}, {Source: o.attach(claim), Target: c.VolumeMounts[0].MountPath}},
	})
	if err != nil || !strings.Contains(log, "restored cluster") {
		o.t.Fatal(log, err)
	}
}

func (o *operator) upgrade(values ...string) {
	for i, v := range values {
		if key, file, _ := strings.Cut(v, "="); i > 0 && values[i-1] == "--set-file" {
			v = key + "=" + filepath.Join(o.dir, file)
		}
		o.values = append(o.values, v)
	}
	o.manifests = render(o.t, "assent", append([]string{"--namespace=" + namespace}, o.values...)...)
	o.scale()
}

// putSecret takes a directory, or KEY=FILE.
func (o *operator) putSecret(name, source string) {
	key, pattern, single := strings.Cut(source, "=")
	if !single {
		key, pattern = "", source+"/*"
	}
	files, err := filepath.Glob(filepath.Join(o.dir, pattern))
	testkit.NoError(o.t, err)
	o.secrets[name] = map[string]string{}
	for _, file := range files {
		if strings.HasSuffix(file, "ca.key") {
			o.t.Error("a CA's private key is exposed to the pods:", file)
		}
		content, err := os.ReadFile(file)
		testkit.NoError(o.t, err)
		o.secrets[name][cmp.Or(key, filepath.Base(file))] = string(content)
	}
	if o.manifests != nil {
		o.projectVolumes()
	}
}

func (o *operator) shell(line string) deploytest.Container {
	return deploytest.Container{
		Command: []string{"sh", "-ec", line}, Dir: "/home", Env: append([]string{"PATH=/opt:/usr/bin:/bin"}, o.env...),
		Mounts: append(deploytest.System(), deploytest.Mount{Source: o.Binary, Target: "/opt/assent"}, deploytest.Mount{Source: o.dir, Target: "/home"}),
	}
}

func (o *operator) run(line string) string {
	o.t.Helper()
	host := o.desk
	if p := o.pods[o.forwarded]; p != nil {
		host = p.Host
	}
	out, err := host.Run(o.shell(line))
	testkit.NoError(o.t, err)
	return out
}
