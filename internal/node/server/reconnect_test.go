package server

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// verifiedUntil is the state of a connection with a certificate for 24 hours, which is due in its last 6.
func verifiedUntil(expires time.Time) *tls.ConnectionState {
	chain := []*x509.Certificate{{NotBefore: expires.Add(-24 * time.Hour), NotAfter: expires, DNSNames: []string{"read.example"}}}
	return &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
}

func TestClientsReconnectBeforeTheirCertificatesAreReported(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		left, age            time.Duration
		reconnects, reported bool
	}{
		"not due":                 {7 * time.Hour, 10 * time.Hour, false, false},
		"due since the handshake": {5 * time.Hour, 10 * time.Hour, true, false},
		"due in the handshake":    {5 * time.Hour, time.Second, false, true},
		"may have been renewed":   {5 * time.Hour, reconnectInterval, true, true},
		"about to expire":         {time.Minute, time.Second, true, true},
	} {
		s := &Server{tls: &TLS{Expiries: new(expiry.Watch)}}
		v := sender{header: http.Header{}.Values, tls: verifiedUntil(now.Add(c.left)), connectedAt: now.Add(-c.age)}
		s.recordExpiry(now, "read", v)
		reconnects, reported := v.shouldReconnect(now, reconnectInterval), len(s.tls.Expiries.Due(now)) > 0
		if reconnects != c.reconnects || reported != c.reported {
			t.Errorf("%s: reconnects = %t, reported = %t", name, reconnects, reported)
		}
	}
}

func TestAConnectionThatOutlivesItsCertificateGetsATemporaryError(t *testing.T) {
	s := newWithLogins(t, &fake{ready: true}, Logins{})
	for authorization, want := range map[string]int{"": http.StatusServiceUnavailable, s.bearer["read"]: http.StatusOK} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "https://localhost/v1/services", nil)
		r.TLS = verifiedUntil(time.Now().Add(-time.Second))
		if authorization != "" {
			r.Header.Set("Authorization", authorization)
		}
		s.Handler().ServeHTTP(w, r)
		if closes := w.Header().Get("Connection") == "close"; w.Code != want || closes != (authorization == "") {
			t.Errorf("status %d, want %d; closes = %t", w.Code, want, closes)
		}
	}
}

// renewing returns a TLS configuration that presents first in one handshake, and a renewed certificate in all others.
func (s *withLogins) renewing(first func() *tls.Certificate) (config *tls.Config, handshakes *atomic.Int64) {
	config, handshakes = s.clientTLS(nil), new(atomic.Int64)
	config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if handshakes.Add(1) == 1 {
			return first(), nil
		}
		return certify(s.authority, 1000*time.Hour, "read.example"), nil
	}
	return config, handshakes
}

func (s *withLogins) validFor(left time.Duration) func() *tls.Certificate {
	return func() *tls.Certificate { return certify(s.authority, left, "read.example") }
}

func TestARESTClientPresentsItsRenewedCertificate(t *testing.T) {
	s := newWithLogins(t, &fake{ready: true}, Logins{})
	base, _ := serve(t, s.Server)
	for left, first := range map[time.Duration]int{reconnectInterval - time.Second: http.StatusOK, -time.Hour: http.StatusUnauthorized} {
		config, handshakes := s.renewing(s.validFor(left))
		transport := &http.Transport{TLSClientConfig: config, MaxConnsPerHost: 1}
		t.Cleanup(transport.CloseIdleConnections)
		request := testkit.Request{URL: strings.Replace(base, "http:", "https:", 1) + "/v1/services", Transport: transport}
		for _, want := range []int{first, http.StatusOK} {
			if got, body := request.Send(t.Context(), t); got != want {
				t.Errorf("%v left: %d %s, want %d", left, got, body, want)
			}
		}
		if got := handshakes.Load(); got != 2 {
			t.Errorf("%v left: %d handshakes, want one for each certificate", left, got)
		}
	}
}

func TestAGRPCClientPresentsItsRenewedCertificate(t *testing.T) {
	t.Parallel()
	s := newWithLogins(t, &fake{ready: true}, Logins{})
	s.reconnectInterval = time.Second
	s.grpc = s.newGRPC()
	_, rpc := serve(t, s.Server)
	config, handshakes := s.renewing(s.validFor(time.Hour))
	client := assentv1.NewRegistryServiceClient(dialWithTLS(t, rpc, config))
	testkit.Await(t, "the client has reconnected", func() bool {
		_, err := client.ListServices(t.Context(), &assentv1.ListServicesRequest{})
		testkit.NoError(t, err)
		return handshakes.Load() > 1
	})
}

func TestAGRPCConnectionThatOutlivesItsCertificateIsClosed(t *testing.T) {
	t.Parallel()
	s := newWithLogins(t, &fake{ready: true}, Logins{})
	_, rpc := serve(t, s.Server)
	config, handshakes := s.renewing(s.validFor(4 * time.Second)) // issued during the handshake
	client := assentv1.NewRegistryServiceClient(dialWithTLS(t, rpc, config))
	testkit.Await(t, "the renewed certificate is accepted", func() bool {
		_, err := client.ListServices(t.Context(), &assentv1.ListServicesRequest{})
		if status.Code(err) != codes.Unavailable {
			testkit.NoError(t, err)
		}
		return err == nil && handshakes.Load() > 1
	})
}
