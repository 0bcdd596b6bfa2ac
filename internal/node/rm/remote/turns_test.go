package remote

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	neturl "net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// secureService starts an HTTPS service that votes yes, and a client with a single turn that trusts it.
func secureService(t *testing.T) (cl *client, url string, accepted *atomic.Int64) {
	t.Helper()
	accepted = new(atomic.Int64)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"vote":"yes"}`)
	}))
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			accepted.Add(1)
		}
	}
	s.StartTLS()
	t.Cleanup(s.Close)
	roots := s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	cl = newClient(t, Config{TLS: &tls.Config{RootCAs: roots}, DialTimeout: time.Hour})
	cl.pool.turns = newTurns(1)
	return cl, s.URL, accepted
}

func wantYes(t *testing.T, r rm.Result) {
	t.Helper()
	if r.Kind != rm.Yes {
		t.Fatalf("got %+v, want a yes vote", r)
	}
}

func TestHandshakeThatHangsDelaysNoOther(t *testing.T) {
	for name, reply := range map[string]string{"silent": "", "within a record": "\x16\x03\x03\x01\x00\x02"} {
		t.Run(name, func(t *testing.T) {
			cl, url, _ := secureService(t)
			const hanging = 4
			greeted := make(chan struct{}, hanging)
			hangs := at(strings.Replace(connections(t, func(_ int, c net.Conn, br *bufio.Reader) {
				if _, err := br.Peek(1); err == nil {
					_, _ = io.WriteString(c, reply)
					greeted <- struct{}{}
					_, _ = io.Copy(io.Discard, br)
				}
			}), "http:", "https:", 1))
			hangs.PrepareTimeout = time.Hour
			for range hanging {
				c := call(rm.Prepare)
				c.Service = "hangs"
				cl.Call(c, hangs, func(rm.Result) {})
				receive(t, greeted)
			}
			wantYes(t, ask(t, cl, call(rm.Prepare), at(url)))
		})
	}
}

func TestFailedHandshakeReturnsItsTurn(t *testing.T) {
	cl, url, _ := secureService(t)
	plain := serve(t, func(http.ResponseWriter, *http.Request) {})
	c := call(rm.Prepare)
	c.Service = "plain"
	if r := ask(t, cl, c, at(strings.Replace(plain.URL, "http:", "https:", 1))); !r.Undelivered {
		t.Fatalf("got %+v, want a failed handshake", r)
	}
	wantYes(t, ask(t, cl, call(rm.Prepare), at(url)))
}

func TestOnlyNewSecureConnectionsWaitForATurn(t *testing.T) {
	cl, url, accepted := secureService(t)
	wantYes(t, ask(t, cl, call(rm.Prepare), at(url)))
	cl.pool.turns.computing <- struct{}{}

	wantYes(t, ask(t, cl, call(rm.Prepare), at(url)))
	plain := serve(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"vote":"yes"}`) })
	wantYes(t, ask(t, cl, call(rm.Prepare), at(plain.URL)))

	cl.pool.dropIdle("https " + strings.TrimPrefix(url, "https://"))
	impatient := at(url)
	impatient.PrepareTimeout = 20 * time.Millisecond
	r := ask(t, cl, call(rm.Prepare), impatient)
	if !r.Undelivered || !strings.Contains(r.Reason, "busy with other handshakes") || accepted.Load() != 1 {
		t.Errorf("got %+v after %d connections, want an undelivered call and only the first connection", r, accepted.Load())
	}
}

func TestWaitingCallUsesAConnectionThatWasReleasedMeanwhile(t *testing.T) {
	cl, url, accepted := secureService(t)
	wantYes(t, ask(t, cl, call(rm.Prepare), at(url)))
	u := &neturl.URL{Scheme: "https", Host: strings.TrimPrefix(url, "https://")}
	inUse := &response{conn: cl.pool.take(u), pool: cl.pool}
	cl.pool.turns.computing <- struct{}{}
	got := make(chan rm.Result, 1)
	cl.Call(call(rm.Prepare), at(url), func(r rm.Result) { got <- r })
	testkit.Await(t, "the call waits for admission", func() bool { return len(cl.pool.turns.admitting) != 0 })
	inUse.release()
	<-cl.pool.turns.computing
	wantYes(t, receive(t, got))
	if accepted.Load() != 1 {
		t.Errorf("the service accepted %d connections, want 1", accepted.Load())
	}
}

func TestBegunHandshakeGoesAheadOfNewConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		turns := newTurns(1)
		turns.computing <- struct{}{}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var admitted atomic.Int64
		for range 100 {
			go func() {
				if turns.admit(ctx) == nil {
					admitted.Add(1)
				}
			}()
		}
		synctest.Wait()
		begun := &turnTaker{ctx: ctx, turns: turns}
		go func() { _ = begun.take() }() // held shows the result
		synctest.Wait()

		<-turns.computing
		synctest.Wait()
		if !begun.held || admitted.Load() != 1 {
			t.Errorf("the handshake has its turn: %v, after %d new connections; want true, after 1", begun.held, admitted.Load())
		}
		begun.yield()
		synctest.Wait()
		if admitted.Load() != 100 {
			t.Errorf("%d connections were admitted, want all 100", admitted.Load())
		}
	})
}
