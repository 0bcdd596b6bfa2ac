//go:build deploy && linux

package kubernetes_test

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	core "k8s.io/api/core/v1"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const entrypoint = "/usr/bin/assent"

// pod is a running instance of a pod template.
type pod struct {
	*deploytest.Host
	*deploytest.Process
	template  core.PodTemplateSpec
	container deploytest.Container
	started   bool // its startup probe has passed
}

func (k *kubernetes) startPod(name string) *pod {
	p := &pod{Host: k.Host(name), template: k.set.Spec.Template}
	c, user := p.template.Spec.Containers[0], p.template.Spec.SecurityContext
	p.container = deploytest.Container{
		Command: []string{entrypoint}, UID: int(*user.RunAsUser), GID: int(*user.RunAsGroup), Groups: []int{k.fsGroup()},
		Mounts: []deploytest.Mount{{Source: k.Binary, Target: entrypoint, ReadOnly: true}}, ReadOnly: *c.SecurityContext.ReadOnlyRootFilesystem,
	}
	var references []string
	for _, v := range c.Env {
		if v.ValueFrom != nil {
			v.Value = map[string]string{"metadata.name": name, "metadata.namespace": namespace}[v.ValueFrom.FieldRef.FieldPath]
		}
		p.container.Env, references = append(p.container.Env, v.Name+"="+v.Value), append(references, "$("+v.Name+")", v.Value)
	}
	for _, arg := range c.Args {
		p.container.Command = append(p.container.Command, strings.NewReplacer(references...).Replace(arg))
	}
	volumes := k.projectVolumes()
	for _, claim := range k.set.Spec.VolumeClaimTemplates {
		volumes[claim.Name] = k.attach(claim.Name + "-" + name)
	}
	for _, m := range c.VolumeMounts {
		if volumes[m.Name] == "" {
			k.t.Fatal("there is no volume", m.Name)
		}
		p.container.Mounts = append(p.container.Mounts, deploytest.Mount{Source: volumes[m.Name], Target: m.MountPath, ReadOnly: m.ReadOnly})
	}
	p.Process = p.Start(p.container)
	return p
}

func (k *kubernetes) fsGroup() int { return int(*k.set.Spec.Template.Spec.SecurityContext.FSGroup) }

// attach returns a claim's volume, creating it on first use. Every call grants the fsGroup
// access to all files, like a driver that ignores fsGroupChangePolicy.
func (k *kubernetes) attach(claim string) string {
	if k.claims[claim] == "" {
		k.claims[claim] = k.t.TempDir()
		testkit.NoError(k.t, os.Mkdir(filepath.Join(k.claims[claim], "lost+found"), 0o700))
	}
	testkit.NoError(k.t, filepath.Walk(k.claims[claim], func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		mode := info.Mode() | 0o660
		if info.IsDir() {
			mode |= fs.ModeSetgid | 0o110
		}
		return errors.Join(os.Chown(path, -1, k.fsGroup()), os.Chmod(path, mode))
	}))
	return k.claims[claim]
}

// projectVolumes updates the Secret and ConfigMap volumes and returns them by name.
func (k *kubernetes) projectVolumes() map[string]string {
	dirs := map[string]string{}
	for _, v := range k.set.Spec.Template.Spec.Volumes {
		dirs[v.Name] = filepath.Join(k.projected, v.Name)
		switch {
		case v.Secret != nil:
			k.project(dirs[v.Name], k.secrets[v.Secret.SecretName], v.Secret.DefaultMode)
		default:
			all := append([]*core.ConfigMap{&k.settings}, k.operations...)
			at := slices.IndexFunc(all, func(m *core.ConfigMap) bool { return m.Name == v.ConfigMap.Name })
			if at < 0 {
				k.t.Fatal("there is no ConfigMap", v.ConfigMap.Name)
			}
			k.project(dirs[v.Name], all[at].Data, v.ConfigMap.DefaultMode)
		}
	}
	return dirs
}

// project changes all files at once, through links: name -> ..data/name, ..data -> ..version.
func (k *kubernetes) project(dir string, files map[string]string, mode *int32) {
	version := ".." + rand.Text()
	testkit.NoError(k.t, os.MkdirAll(filepath.Join(dir, version), 0o755))
	for name, content := range files {
		file := filepath.Join(dir, version, name)
		testkit.NoError(k.t, os.WriteFile(file, []byte(content), fs.FileMode(*cmp.Or(mode, new(int32(0o644)))|0o440)))
		testkit.NoError(k.t, os.Chown(file, 0, k.fsGroup()))
		if err := os.Symlink("..data/"+name, filepath.Join(dir, name)); !errors.Is(err, fs.ErrExist) {
			testkit.NoError(k.t, err)
		}
	}
	testkit.NoError(k.t, os.Symlink(version, filepath.Join(dir, "..next")))
	testkit.NoError(k.t, os.Rename(filepath.Join(dir, "..next"), filepath.Join(dir, "..data")))
}

// prober skips certificate verification, like a kubelet.
var prober = http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

func (p *pod) probe(probe *core.Probe) error {
	get := probe.HTTPGet
	answer, err := prober.Get(fmt.Sprintf("%s://%s:%d%s", get.Scheme, p.Address, get.Port.IntValue(), get.Path))
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", p.Name, answer.Status, body)
	}
	return err
}

func (p *pod) live() error { return p.probe(p.template.Spec.Containers[0].LivenessProbe) }

func (p *pod) ready() error {
	c := &p.template.Spec.Containers[0]
	if c.StartupProbe != nil && !p.started {
		if err := p.probe(c.StartupProbe); err != nil {
			return err
		}
		p.started = true
	}
	return p.probe(c.ReadinessProbe)
}

func (p *pod) runs() bool {
	select {
	case <-p.Ended():
		return false
	default:
		return true
	}
}
