//go:build deploy && linux

// Package shop_test follows docs/start/deploy-the-shop.md on machines with networks and root directories of their own.
package shop_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// site has the page's machines by their addresses there, and the workstation.
type site struct {
	*deploytest.Network
	t         *testing.T
	checkout  string
	programs  string
	homes     string
	machines  map[string]*deploytest.Host
	desk      *deploytest.Host
	addresses *strings.Replacer
	login     []string // the workstation's variables
}

func newSite(t *testing.T, n *deploytest.Network) *site {
	s := &site{
		Network: n, t: t, checkout: deploytest.Root(t), programs: t.TempDir(), homes: t.TempDir(), machines: map[string]*deploytest.Host{},
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-o", s.programs, "./examples/shop")
	build.Dir, build.Env = s.checkout, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	s.desk = s.host("workstation")
	var pairs []string
	for i, name := range []string{"n1", "n2", "n3", "database", "shop"} {
		s.machines[name] = s.host(name)
		pairs = append(pairs, fmt.Sprint("10.0.0.", i+1), s.machines[name].Address)
	}
	// The workstation has taken the first two addresses of the network, together with its gateway.
	s.addresses = strings.NewReplacer(append(pairs, "10.0.0.$i", "10.231.0.$((i + 2))")...)
	return s
}

func (s *site) host(name string) *deploytest.Host {
	h := s.Host(name)
	testkit.NoError(s.t, os.Mkdir(filepath.Join(s.homes, h.Address), 0o700))
	return h
}

// blocks returns the page's code blocks in a language, with the site's addresses.
func (s *site) blocks(language string, want int) (blocks []string) {
	page, err := os.ReadFile(filepath.Join(s.checkout, "docs/start/deploy-the-shop.md"))
	testkit.NoError(s.t, err)
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		blocks = append(blocks, s.addresses.Replace(match[1]))
	}
	if len(blocks) != want {
		s.t.Fatalf("the page has %d blocks of %s, but the test runs %d", len(blocks), language, want)
	}
	return blocks
}

// shell runs a script in a machine's home directory. Only the workstation has the checkout, and reaches the other homes.
func (s *site) shell(h *deploytest.Host, script string) deploytest.Container {
	c := deploytest.Container{
		Command: []string{"bash", "-ec", script}, Dir: "/home", Env: []string{"PATH=/opt:/usr/bin:/bin", "HOME=/home"},
		Mounts: append(deploytest.System(),
			deploytest.Mount{Source: s.Binary, Target: "/opt/assent"},
			deploytest.Mount{Source: filepath.Join(s.programs, "shop"), Target: "/opt/shop"},
			deploytest.Mount{Source: filepath.Join(s.homes, h.Address), Target: "/home"}),
	}
	if h == s.desk {
		c.Env = append(append(c.Env, "PGPASSWORD="+deploytest.Password), s.login...)
		c.Mounts = append(c.Mounts,
			deploytest.Mount{Source: s.homes, Target: "/machines"},
			deploytest.Mount{Source: filepath.Join(s.checkout, "examples"), Target: "/checkout/examples", ReadOnly: true},
			deploytest.Mount{Source: filepath.Join(s.checkout, "deploy/shop/testdata/scp"), Target: "/opt/scp", ReadOnly: true})
	}
	return c
}

func (s *site) run(script string) string {
	s.t.Helper()
	out, err := s.desk.Run(s.shell(s.desk, script))
	testkit.NoError(s.t, err)
	return out
}

// awaitOutput repeats a command on the workstation until its output contains want.
func (s *site) awaitOutput(script, want string) {
	s.t.Helper()
	s.Await(script, func() error {
		if out, _ := s.desk.Run(s.shell(s.desk, script)); !strings.Contains(out, want) {
			return fmt.Errorf("no %q in:\n%s", want, out)
		}
		return nil
	})
}

// order runs a block that has a command and its output.
func (s *site) order(block string) {
	s.t.Helper()
	command, want, _ := strings.Cut(strings.TrimPrefix(block, "$ "), "\n")
	// A retry after an unknown outcome may find the order placed.
	if got := strings.Replace(s.run(command), "already placed", "placed", 1); !strings.HasSuffix(got, want) {
		s.t.Fatalf("%s printed %q, want %q", command, got, want)
	}
}

// leader also checks that the nodes are fully protected, and in different zones.
func (s *site) leader() string {
	var c rest.Cluster
	testkit.NoError(s.t, json.Unmarshal([]byte(s.run("assent cluster status -o json")), &c))
	zones := map[string]bool{}
	for _, n := range c.Nodes {
		if n.Zone != "" && n.Protection == "full" {
			zones[n.Zone] = true
		}
	}
	if len(zones) != 3 {
		s.t.Fatalf("want full protection in three zones: %+v", c.Nodes)
	}
	name, _, _ := strings.Cut(c.Placement[0].Leader, "@")
	return name
}

func TestShopIsDeployedAsThePageSays(t *testing.T) {
	deploytest.OnNetwork(t, func(n *deploytest.Network) {
		s := newSite(t, n)
		steps, orders := s.blocks("sh", 6), s.blocks("console", 2)
		prepare, serve, connect, shop := strings.Join(steps[:3], ""), steps[3], steps[4], steps[5]
		ca := s.machines["database"].StartPostgres("")
		testkit.NoError(t, os.WriteFile(filepath.Join(s.homes, s.desk.Address, "db-ca.pem"), ca, 0o644))

		s.login = regexp.MustCompile(`ASSENT_\w+=\S+`).FindAllString(s.run("cd /checkout\n"+prepare), -1)
		start := func(name, script string) *deploytest.Process {
			return s.machines[name].Start(s.shell(s.machines[name], script))
		}
		nodes := map[string]*deploytest.Process{"n1": start("n1", serve), "n2": start("n2", serve), "n3": start("n3", serve)}
		s.run("cd deployment\n" + connect)
		start("shop", shop)
		s.awaitOutput(s.addresses.Replace("curl -s 10.0.0.5:8080/orders"), "Method Not Allowed")

		s.order(orders[0])
		s.awaitOutput("assent status", "OK: all is well")
		s.awaitOutput(s.addresses.Replace("curl -s --cacert deployment/secure/ca.pem https://10.0.0.1:7070/v1/services"), "UNAUTHENTICATED")
		for port := 7081; port <= 7083; port++ {
			url := fmt.Sprintf("https://%s:%d/assent/commit", s.machines["n1"].Address, port)
			s.awaitOutput("curl -s -o /dev/null -w '%{http_code}' --cacert deployment/secure/ca.pem --json {} "+url, "401")
		}

		leader := s.leader()
		s.machines[leader].Unplug()
		_ = nodes[leader].Stop(syscall.SIGKILL) // Stop reports the signal as an error
		s.order(orders[1])
		s.awaitOutput("assent status", leader)

		s.machines[leader].Plug()
		start(leader, serve)
		s.awaitOutput("assent status", "OK: all is well")
		s.awaitOutput(`cd deployment; psql -XqAt "$(cat shop.dsn) sslrootcert=db-ca.pem" -f show.sql`, ""+
			"alice|1|book|1|30\nalice|2|book|1|30\n"+ // orders
			"alice|1|30\nalice|2|30\n"+ // receipts
			"alice|40\nbob|100\n"+ // accounts
			"book|8\npen|1\n") // stock
	})
}
