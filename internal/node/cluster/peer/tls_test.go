package peer

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/pki"
)

// ofNewAuthority returns a TLS configuration that trusts only a new CA.
func ofNewAuthority(t *testing.T) *tls.Config {
	t.Helper()
	a, err := pki.NewAuthority("nodes", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pair, err := a.Issue(pki.Server|pki.Client, time.Now(), time.Hour, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	cert, err := pair.TLS()
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: a.Pool(), ClientCAs: a.Pool(), ClientAuth: tls.RequireAndVerifyClientCert}
}

// Nodes at adjacent stages of a TLS rollout can communicate, and use TLS whenever both support
// it.
func TestTLSRolloutStagesInteroperate(t *testing.T) {
	ours := ofNewAuthority(t)
	stages := map[string]Config{"plain": {}, "both": {TLS: ours, AcceptPlain: true}, "tls": {TLS: ours}, "foreign": {TLS: ofNewAuthority(t), AcceptPlain: true}}
	start := func(stage, member string) *Port {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		c := stages[stage]
		c.Self, c.Cluster = member, func() string { return "c" }
		p := New(l, c)
		p.Handle(map[string]Handler{"who": func(ctx context.Context, _ Caller, _ []byte) ([]byte, error) {
			if Authenticated(ctx) {
				return []byte("known"), nil
			}
			return []byte("anybody"), nil
		}})
		p.Serve()
		t.Cleanup(p.Close)
		return p
	}
	for _, c := range []struct{ one, two, want string }{
		{"plain", "plain", "anybody"},
		{"plain", "both", "anybody"},
		{"both", "both", "known"},
		{"both", "tls", "known"},
		{"plain", "tls", ""},
		{"both", "foreign", ""},
	} {
		one, two := start(c.one, "n1@1"), start(c.two, "n2@2")
		for from, to := range map[*Port]*Port{one: two, two: one} {
			if got, err := from.CallAddress(t.Context(), to.Addr().String(), "who", nil); string(got) != c.want {
				t.Errorf("%+v, from %s: %q, %v", c, from.cfg.Self, got, err)
			}
		}
	}
}
