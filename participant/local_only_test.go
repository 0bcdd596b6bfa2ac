package participant_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestWithoutAKeyOnlyLocalCallsAreServed(t *testing.T) {
	db, quiet := openLedger(t, ledgerFile(t)), slog.New(slog.DiscardHandler)
	p := start(t, db, func(c *participant.Config) { c.Logger = quiet })
	other := struct{ participant.Resource }{p}
	keyless := []http.Handler{p.Handler(), participant.NewHandler("ledger", other, participant.Limits{}, quiet)}
	open := []http.Handler{
		start(t, db, func(c *participant.Config) { c.Logger, c.Unsigned = quiet, true }).Handler(),
		start(t, db, func(c *participant.Config) { c.CallerNames = []string{"*"} }).Handler(),
		testkit.Value(participant.Trust{Unsigned: true}.Handler("ledger", other, participant.Limits{}, quiet))(t),
	}
	const elsewhere = "192.0.2.1"
	for _, c := range []struct {
		from   string
		header http.Header
		want   int
	}{
		{"127.0.0.1:1", nil, 200},
		{"127.0.0.6:1", nil, 200},
		{"[::1]:1", nil, 200},
		{"[::ffff:127.0.0.1]:1", nil, 200},
		{"::1", nil, 200}, // middleware has removed the port
		{"", nil, 200},    // built in this process
		{"127.0.0.1:1", http.Header{"X-Forwarded-For": {"127.0.0.1, ::1"}}, 200},
		{elsewhere + ":1", nil, 401},
		{"[2001:db8::1]:1", nil, 401},
		{"tunnel", nil, 401},
		{elsewhere + ":1", http.Header{"X-Forwarded-For": {"127.0.0.1"}}, 401},
		{"127.0.0.1:1", http.Header{"X-Forwarded-For": {"127.0.0.1, " + elsewhere}}, 401},
		{"127.0.0.1:1", http.Header{"X-Forwarded-For": {"127.0.0.1", elsewhere}}, 401},
		{"127.0.0.1:1", http.Header{"Forwarded": {"for=" + elsewhere}}, 401},
		{"", http.Header{"X-Forwarded-For": {elsewhere}}, 401},
	} {
		r := httptest.NewRequest(http.MethodGet, "/in-doubt", nil)
		r.RemoteAddr, r.Header, r.TLS = c.from, c.header, &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
		for i, h := range keyless {
			if got := statusAt(h, r); got != c.want {
				t.Errorf("keyless handler %d, %+v: status %d", i, c, got)
			}
		}
		for i, h := range open {
			if got := statusAt(h, r); got != 200 {
				t.Errorf("open handler %d, %+v: status %d", i, c, got)
			}
		}
	}
	for _, route := range []string{"prepare", "execute", "commit", "rollback", "status", "vote", "batch", "actions/book/do"} {
		w := httptest.NewRecorder()
		p.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/"+route, nil)) // its sender is not on loopback
		if body := w.Body.String(); w.Code != 401 || !strings.Contains(body, "ASSENT_SERVICE_KEY_FILE") || !strings.Contains(body, "Unsigned") {
			t.Errorf("%s: %d %s", route, w.Code, body)
		}
	}
	signed := start(t, db, func(c *participant.Config) { c.Keys, c.Unsigned = []string{newKey().Text()}, true })
	if got := statusAt(signed.Handler(), testkit.LocalRequest(http.MethodGet, "/in-doubt", nil)); got != 401 {
		t.Errorf("Unsigned has turned off the key: status %d", got)
	}
}

func TestAUnixSocketIsLocal(t *testing.T) {
	dir := testkit.Value(os.MkdirTemp("", "socket"))(t) // t.TempDir can be too long for a socket's path
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "s")
	server := &http.Server{Handler: start(t, openLedger(t, ledgerFile(t)), nil).Handler()}
	listener := testkit.Value(net.Listen("unix", socket))(t)
	go func() { _ = server.Serve(listener) }()
	defer server.Close()
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) }}
	for want, header := range map[int]http.Header{200: nil, 401: {"X-Forwarded-For": {"192.0.2.1"}}} {
		status, body, err := testkit.Request{URL: "http://localhost/in-doubt", Header: header, Transport: transport}.Do(t.Context())
		if err != nil || status != want {
			t.Errorf("%v: got %d %s (%v), want %d", header, status, body, err, want)
		}
	}
}

// agentLedger stands for the worker of an SQL agent, whose keys are not in the Config.
type agentLedger struct {
	ledger
	agentlink.Link[participant.Call, participant.Vote]
}

// The coordinator is a fake that calls none of the URLs.
func TestWithoutAKeyOnlyALocalURLIsRegistered(t *testing.T) {
	const remote = "http://ledger.test:8080/assent"
	db, f := openLedger(t, ledgerFile(t)), &registrar{level: true}
	nodes, p := f.start(t), start(t, db, nil)
	register := func(p *participant.Participant, url string) error {
		return participant.RegisterAt(t.Context(), nodes, "ledger", p.Registration(url))
	}
	ctx, cancel := context.WithCancel(t.Context()) // ends the calls below if they register after all
	defer cancel()
	listener := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))(t)
	for name, err := range map[string]error{
		"a name":          register(p, remote),
		"an address":      register(p, "https://192.0.2.1"),
		"a similar name":  register(p, "http://localhost.test"),
		"RegistrationFor": participant.RegisterAt(ctx, nodes, "ledger", participant.RegistrationFor(p, remote)),
		"KeepRegistered":  participant.KeepRegistered(ctx, nodes, "ledger", p.Registration(remote), 0, cancel),
		"Serve":           p.Serve(ctx, listener, participant.ServeConfig{URL: remote, Nodes: nodes, OnRegistered: cancel}),
	} {
		if text := fmt.Sprint(err); !strings.Contains(text, "ASSENT_SERVICE_KEY_FILE") || !strings.Contains(text, "Unsigned") {
			t.Errorf("%s: got %v, want an error with both remedies", name, err)
		}
	}
	f.set(func() {
		if len(f.puts) > 0 {
			t.Errorf("the coordinator got %d registrations", len(f.puts))
		}
	})

	for _, host := range []string{"127.0.0.1:1", "127.0.0.2", "[::1]:1", "LocalHost:1", "localhost.", "ledger.localhost", "0.0.0.0:1", "[::]:1"} {
		testkit.NoError(t, register(p, "http://"+host))
	}
	key := []string{newKey().Text()}
	for _, change := range []func(*participant.Config){
		func(c *participant.Config) { c.Keys = key },
		func(c *participant.Config) { c.CallerNames = []string{"*"} },
		func(c *participant.Config) { c.Unsigned = true },
		func(c *participant.Config) { c.Handler = &agentLedger{} },
	} {
		testkit.NoError(t, register(start(t, db, change), remote))
	}
	// A program may give the key to its handler instead of the Config.
	testkit.Value(participant.Trust{Keys: key}.Handler("ledger", p, participant.Limits{}, nil))(t)
	testkit.NoError(t, register(p, remote))
}
