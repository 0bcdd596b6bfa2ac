//go:build integration

package cluster_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// demandingServer requires TLS, a client certificate and a signature.
func demandingServer(t *testing.T) *httptest.Server {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Webhook-Signature") == "" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"branches":[]}`)
	}))
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // silences failed handshakes
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

// awaitCannotCall waits until exactly one finding says that a voter cannot call a service, and that finding contains
// all texts. Without texts, it waits until there is no such finding.
func (w *world) awaitCannotCall(texts ...string) {
	w.t.Helper()
	w.await(fmt.Sprintf("the findings say %q", texts), func() bool {
		snapshot := findings.NewCache(w.members[0]).Get()
		found := slices.DeleteFunc(snapshot.Findings, func(f findings.Finding) bool { return f.Kind != findings.NodeCannotCall })
		missing := func(text string) bool { return !strings.Contains(fmt.Sprint(found), text) }
		return len(snapshot.Missing) == 0 && len(found) == min(len(texts), 1) && !slices.ContainsFunc(texts, missing)
	})
}

func TestFollowerThatCouldNotCallAnIdleServiceIsReportedUntilRepaired(t *testing.T) {
	t.Parallel()
	server, keys := demandingServer(t), []signature.ClusterKey{signature.NewClusterKey()}
	origin, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	authorities := x509.NewCertPool()
	authorities.AddCert(server.Certificate())
	type mistake struct {
		at    *machine
		name  string
		apply func(*remote.Config)
	}
	var current atomic.Pointer[mistake]
	w := newCalmWorld(t, 1)
	for _, name := range []string{"n1", "n2", "n3"} {
		m := w.add(name)
		m.change = func(c *node.Config) {
			c.Cluster.ProbeEvery = 20 * time.Millisecond
			c.Calls = remote.Config{
				TLS:         &tls.Config{RootCAs: authorities, Certificates: server.TLS.Certificates},
				Credentials: map[string]remote.Credential{"key": {Origin: origin}},
				SigningKeys: func() []signature.ClusterKey { return keys },
			}
			if wrong := current.Load(); wrong != nil && wrong.at == m {
				wrong.apply(&c.Calls)
				c.Cluster.CallSettings = func() string { return wrong.name }
			}
		}
	}
	w.startAll()
	for _, spec := range []wire.ServiceSpec{
		{Name: "bank", PrepareURL: server.URL, CommitURL: server.URL, RollbackURL: server.URL, InDoubtURL: server.URL},
		{Name: "mail", Actions: []wire.Action{{Name: "send", DoURL: server.URL, Credential: "key"}}},
	} {
		w.await("the service is registered", func() bool {
			_, err := w.members[0].PutService(t.Context(), spec)
			return err == nil
		})
	}
	follower := w.other(w.leader(0))
	for _, c := range []struct {
		apply func(*remote.Config)
		says  []string
	}{
		{func(c *remote.Config) { c.Credentials = nil }, []string{"--credential key@" + origin.Host + "=FILE"}},
		{
			func(c *remote.Config) { c.AllowedNetworks = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")} },
			[]string{"exclude bank and mail", "--allow-network 127.0.0.1/32"},
		},
		{func(c *remote.Config) { c.TLS.RootCAs = x509.NewCertPool() }, []string{"cannot connect to bank and mail", "unknown authority"}},
		{func(c *remote.Config) { c.TLS.Certificates = nil }, []string{"rejected by bank and mail", "--participant-cert: "}},
		{func(c *remote.Config) { c.SigningKeys = nil }, []string{"rejected by bank,", "signing keys, so calls to mail fail"}},
	} {
		current.Store(&mistake{follower, c.says[0], c.apply})
		w.restart(follower)
		w.awaitCannotCall(append(c.says, "warning "+follower.name)...)
		w.await("the metric names one node", func() bool { return w.leader(0).exported(findings.NodeCannotCall) == 1 })
	}
	current.Store(&mistake{follower, "different, but harmless", func(*remote.Config) {}})
	w.restart(follower)
	w.awaitCannotCall()
}
