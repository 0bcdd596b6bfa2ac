package remote

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const yesAnswer = "HTTP/1.1 200 OK\r\nContent-Length: 14\r\n\r\n{\"vote\":\"yes\"}"

// connections starts a server that runs script for each connection, numbered from 1, and
// returns its base URL.
func connections(t *testing.T, script func(n int, c net.Conn, br *bufio.Reader)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for n := 1; ; n++ {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				script(n, c, bufio.NewReader(c))
			}()
		}
	}()
	return "http://" + l.Addr().String()
}

// request reads one complete request. It returns false once the connection is closed.
func request(br *bufio.Reader) bool {
	req, err := http.ReadRequest(br)
	if err != nil {
		return false
	}
	_, err = io.Copy(io.Discard, req.Body)
	return err == nil
}

func open(cl *client) (open, idle int) {
	cl.pool.mu.Lock()
	defer cl.pool.mu.Unlock()
	for _, list := range cl.pool.idle {
		idle += len(list)
	}
	return len(cl.pool.open), idle
}

func TestConnectionsAreReused(t *testing.T) {
	var last atomic.Int32
	url := connections(t, func(n int, c net.Conn, br *bufio.Reader) {
		last.Store(int32(n))
		for i := 0; request(br); i++ {
			if i%2 == 0 {
				fmt.Fprint(c, "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n"+yesAnswer)
			} else {
				fmt.Fprint(c, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n7\r\n{\"vote\"\r\n7\r\n:\"yes\"}\r\n0\r\nTrailer: x\r\n\r\n")
			}
		}
	})
	cl := newClient(t, Config{})
	for i := range 20 {
		if r := ask(t, cl, call(rm.Prepare), at(url)); r.Kind != rm.Yes {
			t.Fatalf("call %d: %+v", i, r)
		}
	}
	if n := last.Load(); n != 1 {
		t.Errorf("20 sequential calls used %d connections, want 1", n)
	}
}

// chunks returns a chunked response with the given chunk size.
func chunks(body string, size int) string {
	var b strings.Builder
	b.WriteString("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
	for len(body) > 0 {
		n := min(size, len(body))
		fmt.Fprintf(&b, "%x\r\n%s\r\n", n, body[:n])
		body = body[n:]
	}
	return b.String() + "0\r\nChecksum: 1\r\n\r\n"
}

// Any valid HTTP response is accepted, within the size limits.
func TestResponseFraming(t *testing.T) {
	large := `{"vote":"yes","results":["` + strings.Repeat("x", 1<<20-100) + `"]}`
	for name, c := range map[string]struct {
		answer string
		kind   rm.Kind
	}{
		"many 1xx":                 {strings.Repeat("HTTP/1.1 102 Processing\r\n\r\n", 1000) + yesAnswer, rm.Yes},
		"endless 1xx":              {strings.Repeat("HTTP/1.1 102 Processing\r\n\r\n", 10_000) + yesAnswer, rm.Indefinite},
		"a byte in each chunk":     {chunks(large, 1), rm.Yes},
		"16 bytes in each chunk":   {chunks(large, 16), rm.Yes},
		"one chunk":                {chunks(large, 1<<20), rm.Yes},
		"more than the limit":      {chunks(large+strings.Repeat(" ", 1000), 1), rm.Indefinite},
		"delimited by close":       {"HTTP/1.1 200 OK\r\n\r\n" + `{"vote":"yes"}`, rm.Yes},
		"no reason phrase":         {strings.Replace(yesAnswer, " OK", "", 1), rm.Yes},
		"chunk extensions":         {"HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n00E;a=b;c=\"d\"\r\n" + `{"vote":"yes"}` + "\r\n0;e\r\nChecksum: 1\r\n\r\n", rm.Yes},
		"HTTP/1.0":                 {"HTTP/1.0 200 OK\r\n\r\n" + `{"vote":"yes"}`, rm.Yes},
		"HTTP/1.0 with a length":   {"HTTP/1.0 200 OK\r\nContent-Length: 14\r\n\r\n" + `{"vote":"yes"}`, rm.Yes},
		"trailing bytes":           {"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 14\r\n\r\n" + `{"vote":"yes"}` + "\r\n", rm.Yes},
		"many cookies":             {"HTTP/1.1 200 OK\r\n" + strings.Repeat("Set-Cookie: a="+strings.Repeat("x", 500)+"\r\n", 100) + "Content-Length: 14\r\n\r\n" + `{"vote":"yes"}`, rm.Yes},
		"too many cookies":         {"HTTP/1.1 200 OK\r\n" + strings.Repeat("Set-Cookie: a="+strings.Repeat("x", 500)+"\r\n", 200) + "Content-Length: 14\r\n\r\n" + `{"vote":"yes"}`, rm.Indefinite},
		"a byte order mark":        {"HTTP/1.1 200 OK\r\n\r\n\ufeff" + `{"vote":"yes"}`, rm.Yes},
		"truncated":                {"HTTP/1.1 200 OK\r\nContent-Length: 15\r\n\r\n" + `{"vote":"yes"}`, rm.Indefinite},
		"invalid Content-Encoding": {strings.Replace(yesAnswer, "\r\n", "\r\nContent-Encoding: utf-8\r\n", 1), rm.Yes},
	} {
		t.Run(name, func(t *testing.T) {
			url := connections(t, func(_ int, conn net.Conn, br *bufio.Reader) {
				if request(br) {
					_, _ = io.WriteString(conn, c.answer) // the client may have read enough
				}
			})
			if r := ask(t, newClient(t, Config{}), call(rm.Prepare), at(url)); r.Kind != c.kind {
				t.Errorf("unexpected result %s: %.200s", r.Kind, r.Reason)
			}
		})
	}
}

func TestCompressionIsNotRequested(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Accept-Encoding"); got != "identity" {
			t.Errorf("Accept-Encoding: %q", got)
		}
		w.Header().Set("Content-Encoding", "gzip")
		_, _ = w.Write([]byte{0x1f, 0x8b, 8})
	})
	if r := ask(t, newClient(t, Config{}), call(rm.Prepare), at(s.URL)); r.Kind != rm.Indefinite || !strings.Contains(r.Reason, "Content-Encoding: gzip") {
		t.Errorf("result = %+v, want indefinite because of the gzip encoding", r)
	}
}

// A redirect is not followed. The failure names its target, so that the operator can update
// the registration.
func TestRedirectsAreReported(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "https://ledger.example"+r.URL.Path, http.StatusPermanentRedirect)
	})
	for _, phase := range []rm.Phase{rm.Prepare, rm.Commit} {
		if r := ask(t, newClient(t, Config{}), call(phase), at(s.URL)); r.Kind != rm.Indefinite || !strings.Contains(r.Reason, "status 308 to https://ledger.example/"+phase.String()+": redirects are not followed") {
			t.Errorf("result = %+v, want indefinite with the redirect's target", r)
		}
	}
}

// Each case sends a valid response but leaves the connection unfit for reuse.
func TestConnectionsThatAreNotReused(t *testing.T) {
	for name, script := range map[string]func(c net.Conn){
		"close header":      func(c net.Conn) { fmt.Fprint(c, strings.Replace(yesAnswer, "\r\n", "\r\nConnection: close\r\n", 1)) },
		"HTTP/1.0":          func(c net.Conn) { fmt.Fprint(c, strings.Replace(yesAnswer, "1.1", "1.0", 1)) },
		"no length":         func(c net.Conn) { fmt.Fprint(c, "HTTP/1.1 200 OK\r\n\r\n{\"vote\":\"yes\"}"); c.Close() },
		"an extra response": func(c net.Conn) { fmt.Fprint(c, yesAnswer+strings.Replace(yesAnswer, "yes", "no!", 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			var last atomic.Int32
			url := connections(t, func(n int, c net.Conn, br *bufio.Reader) {
				last.Store(int32(n))
				if request(br) {
					script(c)
					request(br)
				}
			})
			cl := newClient(t, Config{})
			for i := range 3 {
				if r := ask(t, cl, call(rm.Prepare), at(url)); r.Kind != rm.Yes {
					t.Fatalf("call %d: %+v", i, r)
				}
			}
			if n := last.Load(); n != 3 {
				t.Errorf("3 calls took %d connections, want 3", n)
			}
			if n, _ := open(cl); n != 0 {
				t.Errorf("%d connections are kept, want 0", n)
			}
		})
	}
}

// Data that arrives on an idle connection, such as a 408 or a stray response, must not be
// mistaken for the response to the next call.
func TestUnsolicitedBytesAreDiscarded(t *testing.T) {
	said := make(chan struct{})
	url := connections(t, func(n int, c net.Conn, br *bufio.Reader) {
		for request(br) {
			fmt.Fprint(c, yesAnswer)
			if n == 1 {
				<-said
				fmt.Fprint(c, strings.Replace(yesAnswer, "yes", "no!", 1))
				said <- struct{}{}
			}
		}
	})
	cl := newClient(t, Config{})
	if r := ask(t, cl, call(rm.Prepare), at(url)); r.Kind != rm.Yes {
		t.Fatalf("result = %+v, want yes", r)
	}
	testkit.Await(t, "the connection is kept", func() bool { // the worker pools it after delivering the result
		_, idle := open(cl)
		return idle == 1
	})
	said <- struct{}{}
	<-said
	if r := ask(t, cl, call(rm.Prepare), at(url)); r.Kind != rm.Yes {
		t.Errorf("result = %+v, want yes", r)
	}
}

// A participant may refuse a large call without reading its body.
func TestEarlyRefusalIsReceived(t *testing.T) {
	url := connections(t, func(_ int, c net.Conn, br *bufio.Reader) {
		if _, err := http.ReadRequest(br); err == nil {
			fmt.Fprint(c, "HTTP/1.1 409 Conflict\r\nContent-Length: 13\r\n\r\n{\"vote\":\"no\"}")
			_ = c.(*net.TCPConn).CloseWrite()
			_, _ = io.Copy(io.Discard, br)
		}
	})
	cl := newClient(t, Config{})
	c := call(rm.Prepare)
	c.Operations = [][]byte{[]byte(`"` + strings.Repeat("x", 4<<20) + `"`)}
	if r := ask(t, cl, c, at(url)); r.Kind != rm.No {
		t.Errorf("result = %+v, want no", r)
	}
}

func TestIdleConnectionsAreSwept(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"vote":"yes"}`) })
	cl := newClient(t, Config{IdleConnTimeout: 20 * time.Millisecond})
	results := make(chan rm.Result, 8)
	for range 8 {
		cl.Call(call(rm.Prepare), at(s.URL), func(r rm.Result) { results <- r })
	}
	for range 8 {
		if r := receive(t, results); r.Kind != rm.Yes {
			t.Fatalf("result = %+v, want yes", r)
		}
	}
	testkit.Poller{Timeout: deadline}.Eventually(t, func() error {
		if n, idle := open(cl); n != 0 || idle != 0 {
			return fmt.Errorf("%d connections are open, %d idle", n, idle)
		}
		return nil
	})
	if r := ask(t, cl, call(rm.Prepare), at(s.URL)); r.Kind != rm.Yes {
		t.Errorf("after the sweep: %+v", r)
	}
}

func TestIdleConnectionsAreBounded(t *testing.T) {
	all := make(chan struct{}, 8)
	release := make(chan struct{})
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		all <- struct{}{}
		<-release
		fmt.Fprint(w, `{"vote":"yes"}`)
	})
	cl := newClient(t, Config{MaxIdleConns: 3})
	results := make(chan rm.Result, 8)
	for range 8 {
		cl.Call(call(rm.Prepare), at(s.URL), func(r rm.Result) { results <- r })
	}
	for range 8 {
		receive(t, all)
	}
	close(release)
	for range 8 {
		receive(t, results)
	}
	testkit.Poller{Timeout: deadline}.Eventually(t, func() error {
		if n, idle := open(cl); n != 3 || idle != 3 {
			return fmt.Errorf("%d connections are open, %d idle, want 3", n, idle)
		}
		return nil
	})
}

func TestTLSReusesConnectionsAndReportsMisconfiguration(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil || r.ProtoMajor != 1 {
			t.Errorf("%s, TLS %v", r.Proto, r.TLS != nil)
		}
		fmt.Fprint(w, `{"vote":"yes"}`)
	}))
	var fresh atomic.Int32
	s.Config.ConnState = func(_ net.Conn, st http.ConnState) {
		if st == http.StateNew {
			fresh.Add(1)
		}
	}
	s.StartTLS()
	t.Cleanup(s.Close)
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())

	cl := newClient(t, Config{TLS: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, DialTimeout: deadline})
	for i := range 5 {
		if r := ask(t, cl, call(rm.Prepare), at(s.URL)); r.Kind != rm.Yes {
			t.Fatalf("call %d: %+v", i, r)
		}
	}
	if n := fresh.Load(); n != 1 {
		t.Errorf("5 calls took %d connections, want 1", n)
	}
	strict := newClient(t, Config{DialTimeout: deadline}) // does not trust the test's CA
	if r := ask(t, strict, call(rm.Prepare), at(s.URL)); r.Kind != rm.Indefinite || !r.Undelivered || !strings.Contains(r.Reason, "--participant-ca") {
		t.Errorf("an unknown authority: %+v", r)
	}
	// Plain HTTP to a TLS port, and vice versa.
	if r := ask(t, cl, call(rm.Prepare), at(strings.Replace(s.URL, "https", "http", 1))); r.Kind != rm.Indefinite {
		t.Errorf("result = %+v, want indefinite", r)
	}
	plain := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("a request came through") })
	if r := ask(t, cl, call(rm.Prepare), at(strings.Replace(plain.URL, "http", "https", 1))); r.Kind != rm.Indefinite || !r.Undelivered || !strings.Contains(r.Reason, "register it with http:") {
		t.Errorf("result = %+v, want undelivered with the hint to use http", r)
	}
}

func TestHostNamesAreConvertedToASCII(t *testing.T) {
	for host, want := range map[string]string{"ledger.internal": "ledger.internal", "bücher.example": "xn--bcher-kva.example", "::1": "::1"} {
		if got, err := asciiHost(host); err != nil || got != want {
			t.Errorf("asciiHost(%s) = %q, %v", host, got, err)
		}
	}
	cl := newClient(t, Config{})
	if r := ask(t, cl, call(rm.Prepare), at("http://\u00ad.invalid")); r.Kind != rm.Indefinite || !r.Undelivered {
		t.Errorf("result = %+v, want undelivered", r)
	}
}

// Neither a trace context nor a service name can inject a header.
func TestHeadersCannotBeInjected(t *testing.T) {
	got := make(chan http.Header, 1)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		got <- r.Header
		fmt.Fprint(w, `{"vote":"yes"}`)
	})
	c := call(rm.Prepare)
	c.TraceParent = "00-x\r\nX-Evil: 1"
	if r := ask(t, newClient(t, Config{}), c, at(s.URL)); r.Kind == rm.Yes {
		if h := receive(t, got); h.Get("X-Evil") != "" {
			t.Errorf("a header was injected: %v", h)
		}
	}
}
