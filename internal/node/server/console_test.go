package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func browse(s *Server, path, accept string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
	r.Header.Set("Accept", accept)
	s.Handler().ServeHTTP(w, r)
	return w
}

func TestConsoleCanBeTurnedOff(t *testing.T) {
	for off, want := range map[bool][3]int{false: {303, 200, 404}, true: {404, 404, 404}} {
		reg := prometheus.NewRegistry()
		s := testkit.Must(New(Config{Coordinator: &fake{}, Registerer: reg, Gatherer: reg, NoConsole: off}))
		t.Cleanup(s.Close)
		if got := [3]int{browse(s, "/", "text/html").Code, browse(s, "/console/", "*/*").Code, browse(s, "/", "*/*").Code}; got != want {
			t.Errorf("off %t: %v, want %v", off, got, want)
		}
	}
}

func TestConsoleAcceptsCertificateAndAudits(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	for who, want := range map[string]string{"operate": "action", "read": "refusal"} {
		chain := []*x509.Certificate{certify(s.authority, time.Hour, who+".example").Leaf}
		r, w := httptest.NewRequest("POST", "/console/ask?service=bank-a", nil), httptest.NewRecorder()
		r.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
		s.Handler().ServeHTTP(w, r)
		if line := `"event":"` + want + `","identity":"` + who + `","by":"certificate","address":"` + r.RemoteAddr + `","method":"WakeService"`; !strings.Contains(s.lines.String(), line) {
			t.Errorf("no %s in %s", line, &s.lines)
		}
	}

	r, w := httptest.NewRequest("POST", "https://localhost/console/login", strings.NewReader("token="+strings.TrimPrefix(s.bearer["read"], "Bearer "))), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	s.Handler().ServeHTTP(w, r)
	if !strings.Contains(w.Header().Get("Set-Cookie"), "; Secure") {
		t.Errorf("no secure cookie under TLS: status %d", w.Code)
	}
}

type protectedAs struct {
	fake
	protection string
}

func (p *protectedAs) Cluster(context.Context) (wire.Cluster, error) {
	return wire.Cluster{Members: []wire.Member{{Name: "n1", State: "up", Protection: p.protection}}}, nil
}

func TestConsoleWarnsOfUnprotectedNodes(t *testing.T) {
	for protection, want := range map[string]bool{wire.ProtectionNone: true, wire.ProtectionUpgrading: true, wire.ProtectionLoopback: false, wire.ProtectionFull: false} {
		page := browse(newServer(t, &protectedAs{protection: protection}, Limits{}), "/console/", "*/*").Body.String()
		if strings.Contains(page, `class="banner"`) != want {
			t.Errorf("protection %s: want a banner: %t", protection, want)
		}
	}
}
