//go:build linux && deploy

package compose

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/assent-tx/assent/deploy/image"
	"github.com/assent-tx/assent/deploy/image/imagetest"
	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// engine simulates Docker Compose for one project.
type engine struct {
	t       *testing.T
	network *deploytest.Network
	project *types.Project
	images  map[string]deploytest.Container // by repository; the command is the entrypoint
	volumes string
	started []*service
}

type service struct {
	name    string
	host    *deploytest.Host
	process *deploytest.Process
}

func newEngine(t *testing.T, n *deploytest.Network) *engine {
	index := testkit.Must(image.Build(image.Spec{Binaries: map[string]string{runtime.GOARCH: n.Binary}}))
	return &engine{t: t, network: n, project: load(t), volumes: t.TempDir(), images: map[string]deploytest.Container{
		"assent":                     imagetest.Unpack(t, testkit.Must(index.Image(testkit.Must(index.IndexManifest()).Manifests[0].Digest))),
		"docker.io/library/debian":   standIn(t, "/root", 0),
		"docker.io/library/postgres": postgres(t),
		"docker.io/prom/prometheus":  standIn(t, "/prometheus", 65534, installed(t, "/usr/bin/prometheus", "prometheus")),
		"docker.io/grafana/grafana":  standIn(t, "/var/lib/grafana", 472),
	}}
}

func installed(t *testing.T, pattern, debianPackage string) string {
	found := testkit.Must(filepath.Glob(pattern))
	if len(found) == 0 {
		t.Fatalf("there is no %s: apt-get install %s", pattern, debianPackage)
	}
	return found[len(found)-1]
}

// standIn returns a substitute image with the host's programs and the directory that the real
// image's user owns.
func standIn(t *testing.T, dir string, user int, entrypoint ...string) deploytest.Container {
	root, passwd := t.TempDir(), filepath.Join(t.TempDir(), "passwd")
	testkit.NoError(t, os.MkdirAll(root+dir, 0o755))
	testkit.NoError(t, os.Chown(root+dir, user, user))
	testkit.NoError(t, os.WriteFile(passwd, fmt.Appendf(nil, "user:x:%d:%[1]d::/:/bin/sh\n", user), 0o644))
	return deploytest.Container{
		Root: root, Command: entrypoint, Env: []string{"PATH=/usr/local/bin:/usr/bin:/bin"},
		Mounts: append(deploytest.System(), deploytest.Mount{Source: passwd, Target: "/etc/passwd"}),
	}
}

func postgres(t *testing.T) deploytest.Container {
	const data = "/var/lib/postgresql/data"
	c := standIn(t, data, 999, "sh", "-c", string(testkit.Must(os.ReadFile("testdata/postgres.sh"))), "entrypoint")
	c.Env = []string{"PGDATA=" + data, "PATH=" + filepath.Dir(installed(t, "/usr/lib/postgresql/*/bin/initdb", "postgresql")) + ":/usr/bin:/bin"}
	c.Mounts = append(c.Mounts, deploytest.Mount{Target: "/var/run/postgresql"})
	return c
}

// container returns a service's container, with args appended to its entrypoint.
func (e *engine) container(name string, args []string) deploytest.Container {
	s := testkit.Must(e.project.GetService(name))
	repository, _, _ := strings.Cut(s.Image, ":")
	c, known := e.images[repository]
	if !known {
		e.t.Fatalf("nothing stands in for the image %s", s.Image)
	}
	if s.Entrypoint != nil {
		c.Command = s.Entrypoint
	}
	if s.User != "" {
		testkit.Must(fmt.Sscanf(s.User, "%d:%d", &c.UID, &c.GID))
	}
	c.Command, c.ReadOnly, c.Mounts = slices.Concat(c.Command, args), s.ReadOnly, slices.Clone(c.Mounts)
	c.Env = slices.Concat(c.Env, s.Environment.ToMapping().Values())
	for _, v := range s.Volumes {
		if v.Type == types.VolumeTypeVolume {
			v.Source = e.volume(v.Source, c.Root+v.Target)
		}
		c.Mounts = append(c.Mounts, deploytest.Mount{Source: v.Source, Target: v.Target, ReadOnly: v.ReadOnly})
	}
	return c
}

// volume returns a named volume, initialized from the image's directory at the mount point, if
// there is one.
func (e *engine) volume(name, hidden string) string {
	dir := filepath.Join(e.volumes, name)
	if _, err := os.Stat(dir); err != nil {
		testkit.NoError(e.t, os.MkdirAll(hidden, 0o755))
		testkit.NoError(e.t, exec.Command("cp", "-a", hidden, dir).Run())
	}
	return dir
}

// up is "up --wait", without Grafana. Every container gets a new address.
func (e *engine) up() {
	names := slices.DeleteFunc(e.project.ServiceNames(), func(name string) bool {
		return name == "grafana" || len(e.project.Services[name].Profiles) > 0
	})
	for _, name := range names {
		e.start(name)
	}
	for _, name := range names {
		if e.project.Services[name].HealthCheck != nil {
			e.awaitHealth(name)
		}
	}
}

func (e *engine) start(name string) {
	if e.service(name) != nil {
		return
	}
	config := e.project.Services[name]
	for other := range config.DependsOn {
		e.start(other)
	}
	for other, dependency := range config.DependsOn {
		switch dependency.Condition {
		case types.ServiceConditionHealthy:
			e.awaitHealth(other)
		case types.ServiceConditionCompletedSuccessfully:
			testkit.NoError(e.t, e.service(other).process.Wait())
		}
	}
	host := e.network.Host(name, name)
	e.started = append(e.started, &service{name, host, host.Start(e.container(name, config.Command))})
}

func (e *engine) service(name string) *service {
	for _, s := range e.started {
		if s.name == name {
			return s
		}
	}
	return nil
}

func (e *engine) awaitHealth(name string) {
	e.network.Await(name+" to be healthy", func() error {
		select {
		case <-e.service(name).process.Ended():
			e.t.Fatal(name, "has ended")
		default:
		}
		return e.health(name)
	})
}

func (e *engine) health(name string) error {
	_, err := e.exec(name, e.project.Services[name].HealthCheck.Test[1:]...)
	return err
}

func (e *engine) exec(name string, command ...string) (string, error) {
	c := e.container(name, nil)
	c.Command = command
	return e.service(name).host.Run(c)
}

func (e *engine) run(name string, args ...string) (string, error) {
	return e.network.Host(name).Run(e.container(name, args))
}

func (e *engine) kill(name string) {
	s := e.service(name)
	_ = s.process.Stop(syscall.SIGKILL) // it reports the signal
	s.host.Unplug()
	e.started = slices.DeleteFunc(e.started, func(other *service) bool { return other == s })
}

func (e *engine) down() {
	for _, s := range slices.Backward(e.started) {
		if err := s.process.Stop(syscall.SIGTERM); err != nil {
			e.t.Fatalf("stopping %s: %v", s.name, err)
		}
		s.host.Unplug()
	}
	e.started = nil
}
