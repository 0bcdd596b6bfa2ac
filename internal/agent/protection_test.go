package agent

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestListenerAuthenticatesCallsAndReloadsCertificates(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	write := func(name string, text []byte) string {
		file := filepath.Join(dir, name)
		return testkit.Must(file, os.WriteFile(file, text, 0o600))
	}
	first, second := testkit.Must(pki.NewAuthority("first", now)), testkit.Must(pki.NewAuthority("second", now))
	key := signature.NewClusterKey().Derive("bank")
	protect := func(by *pki.Authority) Protection {
		own := testkit.Must(by.Issue(pki.Server, now, time.Hour, "127.0.0.1"))
		return Protection{
			ServiceKeyFile: write("service.key", []byte(key.Text())), TLSCert: write("own.pem", own.Cert), TLSKey: write("own.key", own.Key),
			CallerCA: write("ca.pem", by.Cert), CallerName: []string{"node.example"},
		}
	}
	coordinator := httptest.NewServer(&fakeCoordinator{put: make(chan struct{}, 8)})
	defer coordinator.Close()
	ctx, cancel := context.WithCancel(t.Context())
	a := testkit.Must(Start(ctx, &Settings{Service: "bank", Database: &holding{}, Listen: "127.0.0.1:0", Coordinator: coordinator.URL, Protection: protect(first)}, &Process{
		Registry: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler), Guard: func(h http.Handler, _ string) http.Handler { return h },
	}))
	ended := make(chan error)
	go func() { ended <- a.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	trusted := first
	expect := func(want int, at string, by *pki.Authority, name string, keys ...signature.Key) {
		t.Helper()
		secure := &tls.Config{RootCAs: trusted.Pool()}
		if by != nil {
			cert := testkit.Must(testkit.Must(by.Issue(pki.Client, now, time.Hour, name)).TLS())
			secure.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
		}
		r := testkit.Must(http.NewRequest("GET", a.URL+at, nil))
		signature.Sign(r.Header, keys, signature.InDoubt, now, nil)
		got := 0 // no connection
		resp, err := (&http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}).RoundTrip(r)
		if err == nil {
			got = resp.StatusCode
			resp.Body.Close()
		}
		if got != want {
			t.Errorf("status %d (%v), want %d", got, err, want)
		}
	}
	const list = "/assent/in-doubt"
	expect(200, "/healthz", nil, "")
	expect(200, list, first, "node.example", key)
	expect(401, list, first, "node.example")
	expect(403, list, nil, "", key)
	expect(403, list, first, "shop.example", key)
	expect(0, list, second, "node.example", key)
	protect(second)
	trusted = second
	expect(200, list, second, "node.example", key)
	expect(0, list, first, "node.example", key)
}
