package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// authority returns a new CA's pool and a function that issues certificates.
func authority(t *testing.T) (pool *x509.CertPool, issue func(name string) tls.Certificate) {
	pool, from := authorityOf(t)
	return pool, func(name string) tls.Certificate { return from(name, time.Time{}, time.Now().Add(time.Hour)) }
}

// authorityOf is like authority, but the caller chooses each validity period.
func authorityOf(t *testing.T) (pool *x509.CertPool, issue func(name string, from, until time.Time) tls.Certificate) {
	t.Helper()
	ca := certtest.NewAuthority("ca")
	return ca.Pool(), func(name string, from, until time.Time) tls.Certificate {
		return ca.Sign(x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}).TLS
	}
}

// Both ends log which certificate is outside its validity period, with the date. Repeated
// connection attempts are logged only once.
func TestInvalidCertificateDatesAreLogged(t *testing.T) {
	b := &book{at: map[string][]string{}}
	pool, issue := authorityOf(t)
	now := time.Now().Truncate(time.Second)
	logs := map[string]*testkit.LogBuffer{}
	start := func(member string, from, until time.Time) *Port {
		p := port(t, b, member, "c", &tls.Config{
			Certificates: []tls.Certificate{issue(member, from, until)}, RootCAs: pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13,
		})
		logs[member] = &testkit.LogBuffer{}
		p.cfg.Logger = slog.New(slog.NewTextHandler(logs[member], nil))
		p.Serve()
		return p
	}
	good := start("n1@1", now.Add(-time.Hour), now.Add(time.Hour))
	expired, early := now.Add(-2*time.Hour), now.Add(3*time.Hour)
	old := start("n2@2", now.Add(-4*time.Hour), expired)
	young := start("n3@3", early, now.Add(4*time.Hour))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for range 3 {
		for _, to := range []string{"n2@2", "n3@3"} {
			if _, err := good.Dial(to, 0, 5*time.Second); err == nil {
				t.Errorf("the certificate of %s was accepted", to)
			}
		}
		for _, p := range []*Port{old, young} {
			if _, err := p.Call(ctx, "n1@1", "echo", nil); !errors.Is(err, ErrUnreachable) {
				t.Error(err)
			}
		}
	}
	since := "expired at " + expired.UTC().Format(time.RFC3339)
	from := "is not valid before " + early.UTC().Format(time.RFC3339)
	for _, want := range []struct {
		at, text string
		times    int
	}{
		{"n1@1", `node="n2@2 at `, 1},
		{"n1@1", `node="n3@3 at `, 1},
		{"n1@1", "for 127.0.0.1 " + since, 1},
		{"n1@1", from, 1},
		{"n1@1", "node=127.0.0.1", 2}, // inbound connections
		{"n2@2", since, 1},
		{"n3@3", from, 1},
	} {
		for strings.Count(logs[want.at].String(), want.text) < want.times && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		if n := strings.Count(logs[want.at].String(), want.text); n < want.times || n > 2 {
			t.Errorf("%s says %q %d times:\n%s", want.at, want.text, n, logs[want.at])
		}
	}
}
