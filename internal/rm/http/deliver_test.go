package rmhttp

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/rm"
	"github.com/assent-tx/assent/internal/test/porttest"
)

// Only what has certainly reached no participant is told as undelivered: a one-phase
// transaction aborts because of it.
func TestUndelivered(t *testing.T) {
	cl := newClient(t, Config{})
	answers := func(status int) string {
		return serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			fmt.Fprint(w, "upstream")
		}).URL
	}
	closed := "http://" + porttest.Address(t)
	for what, c := range map[string]struct {
		url  string
		want bool
	}{
		"connection refused":             {closed, true},
		"turned away (421)":              {answers(http.StatusMisdirectedRequest), true},
		"a gateway lost its participant": {answers(http.StatusBadGateway), false},
		"unavailable, says somebody":     {answers(http.StatusServiceUnavailable), false},
		"not found, says somebody":       {answers(http.StatusNotFound), false},
		"closed once the call was there": {serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }).URL, false},
	} {
		if r := ask(t, cl, call(rm.Prepare), at(c.url)); r.Kind != rm.Indefinite || r.Undelivered != c.want {
			t.Errorf("%s: %+v", what, r)
		}
	}
}

// With TLS 1.3 a server says only after the client's part of the handshake that it does not
// like its certificate: by then the call has been sent.
func TestCertificateRefusedAfterTheCallWasSent(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request came through") }))
	s.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MinVersion: tls.VersionTLS13}
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	s.StartTLS()
	t.Cleanup(s.Close)
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	cl := newClient(t, Config{TLS: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}})
	if r := ask(t, cl, call(rm.Prepare), at(s.URL)); r.Kind != rm.Indefinite || r.Undelivered {
		t.Errorf("%+v", r)
	}
}

// A call that was sent over a connection that broke, and again to somebody who turned it
// away, may have arrived the first time.
func TestTurnedAwayTheSecondTime(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	served := make(chan struct{})
	go func() {
		defer close(served)
		for _, answers := range [][]string{{yesAnswer, ""}, {"HTTP/1.1 421 Misdirected Request\r\nContent-Length: 0\r\n\r\n"}} {
			c, err := l.Accept()
			if err != nil {
				t.Error(err)
				return
			}
			br := bufio.NewReader(c)
			for _, answer := range answers {
				if !request(br) {
					t.Error("no call")
				}
				fmt.Fprint(c, answer)
			}
			c.Close()
		}
	}()
	cl := newClient(t, Config{})
	e := at("http://" + l.Addr().String())
	if r := ask(t, cl, call(rm.Prepare), e); r.Kind != rm.Yes {
		t.Fatalf("%+v", r)
	}
	r := ask(t, cl, call(rm.Prepare), e)
	receive(t, served)
	if r.Kind != rm.Indefinite || r.Undelivered || !strings.Contains(r.Reason, "421") {
		t.Errorf("%+v", r)
	}
}

// The answer to the rollback of a branch that may have committed in one phase decides: the
// participant's status has to confirm it.
func TestRollbackThatDecides(t *testing.T) {
	for _, c := range []struct{ rollback, status, want string }{
		{`200 `, `200 {"outcome":"rolled_back"}`, "done"},
		{`200 `, `200 {"outcome":"committed"}`, "contradicts committed"},
		{`200 `, `200 {"outcome":"unknown"}`, "indefinite"},
		{`200 `, `502 `, "indefinite"},
		{`404 {"outcome":"unknown"}`, `200 {"outcome":"unknown"}`, "indefinite"},
		{`409 {"outcome":"committed"}`, ``, "contradicts committed"},
		{`200 `, ``, "done"},
		{`404 {"outcome":"unknown"}`, ``, "contradicts unknown"},
		{`503 `, ``, "indefinite"},
	} {
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			answer := c.rollback
			if r.URL.Path == "/status" {
				answer = c.status
			}
			var code int
			_, _ = fmt.Sscan(answer, &code)
			w.WriteHeader(code)
			fmt.Fprint(w, answer[4:])
		})
		e := at(s.URL)
		if c.status == "" {
			e.StatusURL = ""
		}
		asked := call(rm.Rollback)
		asked.OnePhase = true
		r := ask(t, newClient(t, Config{}), asked, e)
		if show(r) != c.want || r.Undelivered || r.Kind == rm.Indefinite && r.Reason == "" {
			t.Errorf("%s, status %s: %+v, want %s", c.rollback, c.status, r, c.want)
		}
	}
}
