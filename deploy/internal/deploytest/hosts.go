//go:build linux

package deploytest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	// isolatedEnv is the environment variable that marks the test process running in its own namespaces.
	// Its value is the path of the assent binary.
	isolatedEnv = "DEPLOYTEST_ISOLATED"
	// Gateway is the address at which hosts reach the test process and its DNS server.
	Gateway = "10.231.0.1"
)

// Network connects the test and its hosts. It is isolated from all real networks.
type Network struct {
	// Binary is the path of assent. It is built before isolation, while modules can still be downloaded.
	Binary string

	t     *testing.T
	mu    sync.Mutex
	hosts []*Host
}

// OnNetwork re-executes a top-level test in new namespaces, and calls body there as root. When that
// process exits, the kernel removes all of its processes, mounts and addresses.
func OnNetwork(t *testing.T, body func(*Network)) {
	t.Helper()
	binary := os.Getenv(isolatedEnv)
	if binary == "" {
		isolate(t)
		return
	}
	n := &Network{Binary: binary, t: t}
	if err := syscall.Mount("tmpfs", "/run", "tmpfs", 0, ""); err != nil { // ip(8) stores its namespaces in /run
		t.Fatal("mount /run:", err)
	}
	n.ip("link set lo up\nlink add br0 address 02:00:00:00:00:01 type bridge\naddress add %s/24 dev br0\nlink set br0 up", Gateway)
	n.serveNames()
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", Gateway+":53")
	}
	body(n)
}

func isolate(t *testing.T) {
	t.Helper()
	args := []string{"--net", "--pid", "--kill-child", "--mount-proc"}
	if os.Getuid() != 0 {
		args = append(args, "--map-root-user", "--map-auto")
	}
	unshare := func(command ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), "unshare", append(args, command...)...)
		cmd.Env = append(os.Environ(), "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin", "NO_PROXY=*")
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		return cmd
	}
	if out, err := unshare("ip", "link", "add", "br0", "type", "bridge").CombinedOutput(); err != nil {
		t.Fatalf("this test makes namespaces: install util-linux and iproute2, and run it as root, "+
			"or with uidmap installed where users may make namespaces\n%v: %s", err, out)
	}
	again := unshare(os.Args[0], "-test.run=^"+regexp.QuoteMeta(t.Name())+"$", "-test.v")
	again.Env = append(again.Env, isolatedEnv+"="+Binary(t))
	again.Stdout, again.Stderr = t.Output(), t.Output()
	if err := again.Run(); err != nil {
		t.Fatal("in the namespaces:", err)
	}
}

// ip runs ip(8) once for each line of the formatted text.
func (n *Network) ip(format string, args ...any) {
	n.t.Helper()
	for line := range strings.Lines(fmt.Sprintf(format, args...)) {
		if out, err := exec.CommandContext(n.t.Context(), "ip", strings.Fields(line)...).CombinedOutput(); err != nil {
			n.t.Fatalf("ip %s: %v\n%s", line, err, out)
		}
	}
}

// Await is [Await] for the test that the network belongs to.
func (n *Network) Await(what string, try func() error) {
	n.t.Helper()
	Await(n.t, what, try)
}

// Await waits until try returns nil, for as long as a rollout may take.
func Await(t testing.TB, what string, try func() error) {
	t.Helper()
	testkit.Poller{Timeout: 5 * time.Minute, Interval: 100 * time.Millisecond}.Eventually(t, func() error {
		if err := try(); err != nil {
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
		return nil
	})
}

const waitTimeout = 2 * time.Minute

// Host is an address and a host name. Its processes share them, like the containers of a pod.
type Host struct {
	Name, Address string

	network *Network
	link    string
	names   []string // guarded by network.mu
}

// Host adds a host with a previously unused address, and publishes it under the DNS names.
func (n *Network) Host(name string, dnsNames ...string) *Host {
	n.t.Helper()
	n.mu.Lock()
	number := len(n.hosts) + 2
	h := &Host{Name: name, Address: fmt.Sprint("10.231.0.", number), network: n, link: fmt.Sprint("host", number)}
	n.hosts = append(n.hosts, h)
	n.mu.Unlock()
	n.ip(`netns add %[1]s
link add %[1]s type veth peer name eth0 netns %[1]s
link set %[1]s master br0 up
-n %[1]s link set lo up
-n %[1]s address add %[2]s/24 dev eth0
-n %[1]s link set eth0 up`, h.link, h.Address)
	h.Publish(dnsNames...)
	return h
}

// Publish replaces the DNS names of the host. Several hosts may have the same one.
func (h *Host) Publish(dnsNames ...string) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.names = dnsNames
}

// Unplug removes the host's DNS names and takes its link down. Its peers are not notified.
func (h *Host) Unplug() {
	h.network.t.Helper()
	h.Publish()
	h.network.ip("link set %s down", h.link)
}

// Plug brings the link of an unplugged host up again.
func (h *Host) Plug() {
	h.network.t.Helper()
	h.network.ip("link set %s up", h.link)
}
