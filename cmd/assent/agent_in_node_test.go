package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/participant"
)

// faultySettings open a tally whose fault the test controls.
type faultySettings struct {
	DSN        string `name:"dsn" group:"database" help:"Unused."`
	Operations string `help:"Unused."`

	tally *tally
	fault *atomic.Value // "open", "registration", "cluster", "operation" or ""
}

func (*faultySettings) Validate() error { return nil }

func (s *faultySettings) Open(context.Context, *agent.Environment) (agent.Backend, error) {
	switch backend := (&openTally{s.tally, 10}); s.fault.Load() {
	case "open":
		return nil, errors.New("table account does not exist")
	case "registration":
		return misregistered{backend}, nil
	case "cluster":
		return boundElsewhere{backend}, nil
	default:
		return checked{backend, s.fault}, nil
	}
}

// checked has an operation that its database may reject.
type checked struct {
	*openTally
	fault *atomic.Value
}

func (c checked) OperationsAccepted() bool { return c.fault.Load() != "operation" }

// misregistered has a registration that the coordinator rejects permanently.
type misregistered struct{ *openTally }

func (m misregistered) Registration(base string) participant.Registration {
	r := m.openTally.Registration(base)
	r.HTTP.Prepare = "ftp://invalid"
	return r
}

// boundElsewhere belongs to another coordinator, like a database whose node has lost its data directory.
type boundElsewhere struct{ *openTally }

func (boundElsewhere) Cluster(context.Context) (string, error) { return strings.Repeat("f", 32), nil }

func (b boundElsewhere) Registration(base string) participant.Registration {
	return participant.RegistrationFor(b, base)
}

func TestAgentInNodeIsRetried(t *testing.T) {
	_, tallies := tallyKind("fruit")
	var fault atomic.Value
	fault.Store("open")
	kind := agent.Kind{Name: "faulty", Help: "Fails on demand.", Settings: func() agent.Opener { return &faultySettings{tally: tallies["fruit"], fault: &fault} }}
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("ASSENT_URL", "http://"+address)
	file := filepath.Join(t.TempDir(), "assent.yaml")
	if err := os.WriteFile(file, []byte("agents:\n- faulty: {service: fruit, dsn: fruit}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done, logged := make(chan int, 1), &testkit.LogBuffer{}
	go func() {
		args := []string{"serve", "--config", file, "--data", t.TempDir(), "--http", address, "--grpc", ""}
		done <- runWith(ctx, args, &streams{strings.NewReader(""), io.Discard, logged}, append(slices.Clone(databases), kind))
	}()
	defer func() { cancel(); <-done }()
	defer http.DefaultClient.CloseIdleConnections()
	awaitLog := func(text string, n int) {
		t.Helper()
		if !testkit.Poll(func() bool { return strings.Count(logged.String(), text) >= n }) {
			t.Fatalf("the log does not have %q %d times:\n%s", text, n, logged)
		}
	}
	awaitReport := func(what string, down bool) {
		t.Helper()
		testkit.Await(t, what, func() bool {
			_, reported := testkit.LookupMetric(testkit.Get(t, "http://"+address+"/metrics"), "assent_finding", `kind="agent_down"`, `service="fruit"`)
			return reported == down
		})
	}
	statusOf := func(path string) int {
		t.Helper()
		status, _ := testkit.Send(t.Context(), t, http.MethodGet, "http://"+address+path, "")
		return status
	}
	expectGate := func(when string, want int) {
		t.Helper()
		if ready, gate := statusOf("/readyz"), statusOf("/readyz/agents"); ready != http.StatusOK || gate != want {
			t.Errorf("%s, /readyz returns %d and the gate %d, want 200 and %d", when, ready, gate, want)
		}
	}

	awaitLog("does not exist", 1)
	awaitReport("an agent that cannot open its database is reported", true)
	fault.Store("registration") // this attempt registers its metrics before it fails
	awaitLog("agent failed", 2)
	awaitReport("an agent that cannot register is reported", true)
	fault.Store("cluster")
	awaitLog("belongs to coordinator", 1)
	var status string
	for end := time.Now().Add(time.Minute); !strings.Contains(status, "belongs to coordinator") && time.Now().Before(end); {
		time.Sleep(50 * time.Millisecond)
		_, status, _ = assent(t, "", "status")
	}
	if !strings.Contains(status, "wrong or empty --data") || strings.Contains(status+logged.String(), "not retrying") {
		t.Errorf("want advice on --data, and no claim that the node gives up:\n%s\n%s", status, logged)
	}
	expectGate("while the agent cannot start", http.StatusServiceUnavailable)
	fault.Store("operation")
	awaitLog("msg=registered", 1)
	expectGate("while an operation is rejected", http.StatusServiceUnavailable)
	fault.Store("")
	expectGate("once the agent has started", http.StatusOK)
	fault.Store("operation")
	expectGate("after a later migration", http.StatusOK)
	awaitReport("a running agent is no longer reported", false)
	if code, out, errText := assent(t, "", "txn", "submit", "--op", `fruit={"count":"all","by":1}`); code != exitOK {
		t.Errorf("exit code %d\n%s%s", code, out, errText)
	}
}

func TestAgentOnAllAddressesIsAdvertisedAtItsNodesHost(t *testing.T) {
	for _, test := range []struct {
		settings   agent.Settings
		node, want string
	}{
		{agent.Settings{Listen: ":7081"}, "https://n1.example:7070", "http://n1.example:7081"},
		{agent.Settings{Listen: "0.0.0.0:7081", Protection: agent.Protection{TLSCert: "api.pem"}}, "https://10.0.0.1", "https://10.0.0.1:7081"},
		{agent.Settings{Listen: "[::]:7081"}, "http://[fd00::1]:7070/", "http://[fd00::1]:7081"},
		{agent.Settings{Listen: ":7081", Advertise: "http://own:1"}, "http://n1:7070", "http://own:1"},
		{agent.Settings{Listen: "10.0.0.9:7081"}, "http://n1:7070", ""},
		{agent.Settings{Listen: ":0"}, "http://n1:7070", ""},
		{agent.Settings{Listen: ":7081"}, "", ""},
	} {
		if got := advertisedInNode(&test.settings, test.node); got != test.want {
			t.Errorf("an agent at %q in a node at %q advertises %q, want %q", test.settings.Listen, test.node, got, test.want)
		}
	}
}

func TestAgentOnAllAddressesFallsBackToTheHostOfHTTP(t *testing.T) {
	for _, test := range []struct{ http, peer, advertised, want string }{
		{"127.0.0.1:7070", "127.0.0.1:7072", "", "http://127.0.0.1:7081"},
		{"127.0.0.1:7070", "", "", "http://127.0.0.1:7081"},
		{"[fd00::1]:7070", ":7072", "", "http://[fd00::1]:7081"},
		{"10.0.0.1:7070", ":7072", "https://n1.example", "http://n1.example:7081"},
		{"127.0.0.1:7070", "10.0.0.1:7072", "", ""}, // on another node, that address leads to its own agent
		{"0.0.0.0:7070", "", "", ""},
	} {
		var c serveCmd
		c.HTTP, c.Peer, c.AdvertiseHTTP = test.http, test.peer, test.advertised
		if got := advertisedInNode(&agent.Settings{Listen: ":7081"}, c.urlForPeers()); got != test.want {
			t.Errorf("%+v: the agent advertises %q", test, got)
		}
	}
}
