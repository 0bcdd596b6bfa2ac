//go:build deep

package packages

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const patience = 3 * time.Minute

// machine runs shell commands as root, prefixed with the commands that enter the machine.
type machine struct {
	t     *testing.T
	enter []string
}

func asRoot(t *testing.T) machine {
	m := machine{t: t}
	if os.Getuid() != 0 {
		m = m.within("sudo", "-n")
	}
	return m.within("env", "-i", "PATH=/usr/sbin:/usr/bin", "HOME=/root")
}

func (m machine) within(command ...string) machine {
	return machine{m.t, slices.Concat(m.enter, command)}
}

func (m machine) command(ctx context.Context, script string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, m.enter[0], slices.Concat(m.enter[1:], []string{"sh", "-ec", script, "sh"}, args)...)
	cmd.WaitDelay = time.Second
	return cmd
}

func (m machine) try(script string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	out, err := m.command(ctx, script, args...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (m machine) run(script string, args ...string) string {
	m.t.Helper()
	out, err := m.try(script, args...)
	if err != nil {
		m.t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return out
}

func (m machine) expect(script, want string) {
	m.t.Helper()
	if out := m.run(script); !strings.Contains(out, want) {
		m.t.Fatalf("%s\nprinted no %q:\n%s", script, want, out)
	}
}

func need(t *testing.T, program, debianPackage string) {
	t.Helper()
	if out, err := asRoot(t).try(`command -v "$1"`, program); err != nil {
		t.Fatalf("this test needs %s (Debian's %s), and root or sudo without a password: %v %s", program, debianPackage, err, out)
	}
}

// newLab makes namespaces with their own mounts, network and processes, and an empty /run for the
// machines' files. The kernel removes all of it when the test ends, even if that is killed.
func newLab(t *testing.T) machine {
	t.Helper()
	need(t, "ip", "iproute2")
	ctx, cancel := context.WithTimeout(context.Background(), 5*patience)
	t.Cleanup(cancel)
	holder := asRoot(t).command(ctx, `exec unshare --mount --net --pid --kill-child --mount-proc sh -ec "
		mount -t tmpfs -o mode=755 lab /run; ip link set lo up; echo $$; cat; true"`)
	var complaints bytes.Buffer
	holder.Stderr = &complaints
	in, err := holder.StdinPipe()
	testkit.NoError(t, err)
	out, err := holder.StdoutPipe()
	testkit.NoError(t, err)
	testkit.NoError(t, holder.Start())
	t.Cleanup(func() {
		in.Close()
		if err := holder.Wait(); err != nil {
			t.Errorf("the test's namespaces: %v\n%s", err, &complaints)
		}
	})
	var pid string
	_, err = fmt.Fscan(out, &pid)
	testkit.NoError(t, err)
	return asRoot(t).within("nsenter", "--target", pid, "--mount", "--net", "--pid=/proc/"+pid+"/ns/pid_for_children")
}

// newRoot makes a machine's directory in the lab, with the packages of dist in its /root.
func newRoot(lab machine, name, dist string) string {
	root := "/run/" + name
	lab.run(read(lab.t, "testdata/root.sh"), root)
	lab.run(`cp "$1"/* "$2/root"`, dist, root)
	return root
}
