package remote

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/test/support/certtest"
)

func TestARenewalIsSeenBesideAnOpenConnection(t *testing.T) {
	const day = 24 * time.Hour
	ca := certtest.NewAuthority("ca")
	var current atomic.Pointer[tls.Certificate]
	issue := func(left time.Duration) {
		now := time.Now()
		pair := ca.Sign(x509.Certificate{NotBefore: now.Add(-700 * day), NotAfter: now.Add(left), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
		current.Store(&pair.TLS)
	}
	issue(3 * day)
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{Certificates: []tls.Certificate{*current.Load()}}, nil
	}}
	server.StartTLS()
	defer server.Close()

	watch := new(expiry.Watch)
	transport := New(Config{Authorities: ca.Pool, Expiries: watch, DialTimeout: time.Minute})
	defer transport.Close()
	u := &url.URL{Scheme: "https", Host: server.Listener.Addr().String()}
	open, err := transport.pool.dial(t.Context(), u)
	if err != nil {
		t.Fatal(err)
	}
	// listedLater reports whether the certificate is still listed five minutes after a call.
	listedLater := func() bool {
		transport.recheckedSince = time.Time{}
		transport.watchCertificate(open, &outgoing{url: u, service: "bank"})
		transport.background.Wait()
		due := watch.Due(time.Now().Add(5 * time.Minute))
		return len(due) == 1 && due[0].Holder == "bank" && due[0].Address == u.Host
	}
	if !listedLater() {
		t.Fatal("a certificate that expires in three days is not listed")
	}
	issue(700 * day)
	if listedLater() {
		t.Error("the certificate is still listed after its renewal")
	}
}
