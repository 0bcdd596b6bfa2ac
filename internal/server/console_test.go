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

	"github.com/assent-tx/assent/internal/wire"
)

func TestConsoleCanBeTurnedOff(t *testing.T) {
	for off, want := range map[bool][3]int{false: {303, 200, 404}, true: {404, 404, 404}} {
		reg := prometheus.NewRegistry()
		s := orPanic(New(Config{Coordinator: &fake{}, Registerer: reg, Gatherer: reg, NoConsole: off}))
		t.Cleanup(s.Close)
		if got := [3]int{ask(t, s, "GET", "/", "", "Accept", "text/html").Code, ask(t, s, "GET", "/console/", "").Code, ask(t, s, "GET", "/", "").Code}; got != want {
			t.Errorf("off %t: %v, want %v", off, got, want)
		}
	}
}

func TestConsoleTakesACertificateAndAudits(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	for who, want := range map[string]string{"operate": "action", "read": "refusal"} {
		chain := []*x509.Certificate{certify(s.authority, time.Hour, who+".example").Leaf}
		r, w := httptest.NewRequest("POST", "/console/ask?service=bank-a", nil), httptest.NewRecorder()
		r.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
		s.Handler().ServeHTTP(w, r)
		if line := `"event":"` + want + `","identity":"` + who + `","by":"certificate","address":"` + r.RemoteAddr + `","method":"WakeService"`; !strings.Contains(s.lines.String(), line) {
			t.Errorf("no %s in %s", line, &s.lines)
		}
		if cookie := w.Header().Get("Set-Cookie"); want == "action" && !strings.Contains(cookie, "; Secure") {
			t.Errorf("the cookie under TLS is %q", cookie)
		}
	}
}

type protectedAs struct {
	fake
	protection string
}

func (p *protectedAs) Cluster(context.Context) (wire.Cluster, error) {
	return wire.Cluster{Members: []wire.Member{{Name: "n1", State: "up", Protection: p.protection}}}, nil
}

func TestConsoleWarnsOfOpenNodes(t *testing.T) {
	for protection, want := range map[string]bool{wire.ProtectionNone: true, wire.ProtectionUpgrading: true, wire.ProtectionLoopback: false, wire.ProtectionFull: false} {
		page := ask(t, newServer(t, &protectedAs{protection: protection}, Limits{}), "GET", "/console/", "").Body.String()
		if strings.Contains(page, `class="banner"`) != want {
			t.Errorf("protection %s: want a banner: %t", protection, want)
		}
	}
}
