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
)

const (
	// isolated is set, to the binary, in the test process that has namespaces of its own.
	isolated = "DEPLOYTEST_ISOLATED"
	// Gateway is the address at which hosts reach the test, and its name server.
	Gateway = "10.231.0.1"
)

// Network joins the test and its hosts. Nothing of it reaches a network of the machine.
type Network struct {
	// Binary is assent, built while modules could still be fetched.
	Binary string

	t     *testing.T
	mu    sync.Mutex
	hosts []*Host
}

// OnNetwork runs a top-level test again in namespaces of its own, and calls body there, as root.
// The kernel takes away all processes, mounts and addresses when that ends.
func OnNetwork(t *testing.T, body func(*Network)) {
	t.Helper()
	binary := os.Getenv(isolated)
	if binary == "" {
		isolate(t)
		return
	}
	n := &Network{Binary: binary, t: t}
	if err := syscall.Mount("tmpfs", "/run", "tmpfs", 0, ""); err != nil { // ip keeps its namespaces there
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
	again.Env = append(again.Env, isolated+"="+Binary(t))
	again.Stdout, again.Stderr = t.Output(), t.Output()
	if err := again.Run(); err != nil {
		t.Fatal("in the namespaces:", err)
	}
}

// ip runs that command for each line.
func (n *Network) ip(format string, args ...any) {
	n.t.Helper()
	for line := range strings.Lines(fmt.Sprintf(format, args...)) {
		if out, err := exec.CommandContext(n.t.Context(), "ip", strings.Fields(line)...).CombinedOutput(); err != nil {
			n.t.Fatalf("ip %s: %v\n%s", line, err, out)
		}
	}
}

// Await tries until there is no error, and fails the test with the last one after two minutes.
func (n *Network) Await(what string, try func() error) {
	n.t.Helper()
	limit := time.Now().Add(patience)
	for err := try(); err != nil; err = try() {
		if time.Now().After(limit) {
			n.t.Fatalf("waiting for %s: %v", what, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

const patience = 2 * time.Minute

// Host is an address and a host name, which its processes share as the containers of a pod do.
type Host struct {
	Name, Address string

	network *Network
	link    string
	names   []string // guarded by network.mu
}

// Host adds one at an address that none has had, and publishes it under the DNS names.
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

// Unplug takes away its names and its address. Nothing is told to who speaks with it.
func (h *Host) Unplug() {
	h.network.t.Helper()
	h.Publish()
	h.network.ip("link set %s down", h.link)
}
