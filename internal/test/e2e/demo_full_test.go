//go:build integration

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/demo/shop"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// fullDemo is a run of `assent demo --full` in a temporary directory of its own.
type fullDemo struct {
	*exec.Cmd
	t   *testing.T
	tmp string
}

// newFullDemo prepares a run that finds only the given broker. With ordinaryUser, root runs it as the user nobody.
func newFullDemo(t *testing.T, broker *shop.Kind, ordinaryUser bool, flags ...string) *fullDemo {
	t.Helper()
	// Other users must reach the programs and the directory, so neither can be in t.TempDir.
	dir, err := os.MkdirTemp("", "e2e-")
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	d := &fullDemo{t: t, tmp: filepath.Join(dir, "tmp")}
	testkit.NoError(t, os.Chmod(dir, 0o755))
	testkit.NoError(t, os.Mkdir(d.tmp, 0o700))
	testkit.NoError(t, os.Chmod(d.tmp, 0o777|os.ModeSticky))
	install := func(name, from string) {
		program, err := os.ReadFile(from)
		testkit.NoError(t, err)
		syscall.ForkLock.RLock() // a child that inherited the open file would make it fail with ETXTBSY
		defer syscall.ForkLock.RUnlock()
		testkit.NoError(t, os.WriteFile(filepath.Join(dir, name), program, 0o700))
		testkit.NoError(t, os.Chmod(filepath.Join(dir, name), 0o755))
	}
	install("assent", build(t))
	env := []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "TMPDIR=" + d.tmp, "KAFKA_HOME=" + dir}
	switch broker {
	case shop.NATS:
		install("nats-server", serverLocation(t, broker))
	case shop.Kafka:
		env = append(env, "KAFKA_HOME="+serverLocation(t, broker))
	}

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	d.Cmd = exec.CommandContext(ctx, filepath.Join(dir, "assent"), append([]string{"demo", "--full", "--clients", "8"}, flags...)...)
	d.Dir, d.Env, d.SysProcAttr = dir, env, &syscall.SysProcAttr{Setpgid: true}
	if ordinaryUser && os.Geteuid() == 0 {
		nobody, err := user.Lookup("nobody")
		testkit.NoError(t, err)
		uid, _ := strconv.Atoi(nobody.Uid)
		gid, _ := strconv.Atoi(nobody.Gid)
		d.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	return d
}

// processes returns the command lines of the processes that have the demo's directory in their environment or
// command line, or work in it.
func (d *fullDemo) processes() (list []string) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range all {
		environment, _ := os.ReadFile(process + "/environ") // empty for a process that has exited
		command, _ := os.ReadFile(process + "/cmdline")
		dir, _ := os.Readlink(process + "/cwd")
		if strings.Contains(string(environment)+string(command)+dir, d.tmp) {
			list = append(list, string(bytes.ReplaceAll(command, []byte{0}, []byte{' '})))
		}
	}
	return list
}

func (d *fullDemo) checkNothingIsLeft() {
	d.t.Helper()
	if files, err := os.ReadDir(d.tmp); err != nil || len(files) > 0 {
		d.t.Errorf("files are left: %v, %v", files, err)
	}
	// Erlang's helper processes exit by themselves, when they notice that their VM has gone.
	if !testkit.Poll(func() bool { return len(d.processes()) == 0 }) {
		d.t.Fatalf("processes are left: %q", d.processes())
	}
}

// TestDemoFull runs the whole demo as an ordinary user.
func TestDemoFull(t *testing.T) {
	t.Parallel()
	brokers := shop.Brokers[:1]
	if *killSlowServers {
		brokers = shop.Brokers
	}
	for _, broker := range brokers {
		t.Run(broker.Name, func(t *testing.T) {
			// Kafka's jars may be in a directory that only this user can reach.
			d := newFullDemo(t, broker, broker != shop.Kafka, "--broker", broker.Name, "--transfers", "300", "--kills", "2", "--every", "100ms")
			out, err := d.CombinedOutput()
			t.Logf("%s", out)
			if err != nil || !bytes.Contains(out, []byte("audit passed")) || bytes.Contains(out, []byte("left out")) {
				t.Fatalf("want a passed audit of all servers, got %v", err)
			}
			if kills := bytes.Count(out, []byte("KILLED")); kills != 2+2*4 {
				t.Errorf("%d kills, want two leaders, and four servers with their agents", kills)
			}
			if !regexp.MustCompile(`(?s)[1-9]\d* cards declined, [1-9]\d* charges refunded.*received [1-9]\d* events`).Match(out) {
				t.Error("want declined cards, refunds and events")
			}
			d.checkNothingIsLeft()
		})
	}
}

// TestDemoFullCleansUpAfterInterrupt presses Ctrl-C during the start, and while a server is down.
//
//tiers:deep
func TestDemoFullCleansUpAfterInterrupt(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		line  string
		flags []string
	}{
		{"starting 4 servers", []string{"--broker", "rabbitmq"}},
		{"KILLED PostgreSQL", []string{"--without", "mysql,nats,rabbitmq", "--nodes", "1", "--every", "1ms"}},
	} {
		d := newFullDemo(t, nil, false, c.flags...)
		var stderr, stdout strings.Builder
		d.Stderr = &stderr
		pipe, err := d.StdoutPipe()
		if err == nil {
			err = d.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			if stdout.WriteString(lines.Text() + "\n"); !strings.Contains(lines.Text(), c.line) {
				continue
			}
			for len(d.processes()) < 4 && len(d.processes()) > 0 { // the demo and some of its children
				time.Sleep(10 * time.Millisecond)
			}
			_ = syscall.Kill(-d.Process.Pid, syscall.SIGINT) // a terminal signals the whole group
		}
		if err := d.Wait(); err == nil || !strings.Contains(stderr.String(), "interrupted") {
			t.Fatalf("at %q: %v\n%s%s", c.line, err, &stdout, &stderr)
		}
		d.checkNothingIsLeft()
		if c.flags[0] == "--without" && !regexp.MustCompile(`left out Kafka.*KAFKA_HOME`).MatchString(stdout.String()) {
			t.Errorf("the demo does not say how to get Kafka:\n%s", &stdout)
		}
	}
}

func TestDemoFullRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--broker kafka":                 "Kafka is not installed",
		"--broker kafak":                 "use nats, rabbitmq or kafka",
		"--without oracle":               "use postgres, mysql",
		"--broker nats --without nats":   "both name nats",
		"--full=false --broker nats":     "need --full",
		"--without postgres,mysql,redis": "needs at least one of",
	} {
		d := newFullDemo(t, nil, false, strings.Fields(flags)...)
		if out, err := d.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, without %q:\n%s", flags, err, want, out)
		}
		d.checkNothingIsLeft()
	}
}
