package remote

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// served serves h on l.
func served(t *testing.T, l net.Listener, h http.Handler, start func(*httptest.Server)) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	_ = s.Listener.Close()
	s.Listener = l
	start(s)
	t.Cleanup(s.Close)
	return s
}

func yes(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"vote":"yes"}`) }

func resolved(addresses ...string) func(context.Context, string) ([]string, error) {
	return func(context.Context, string) ([]string, error) { return addresses, nil }
}

// One slow call is no evidence against a host that responds to other calls.
func TestSlowCallKeepsIdleConnections(t *testing.T) {
	release := make(chan struct{})
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/commit" {
			<-release
		}
		yes(w, r)
	})
	t.Cleanup(func() { close(release) })
	cl := newClient(t, Config{})
	slow := make(chan rm.Result, 1)
	e := at(s.URL)
	e.FinishTimeout = time.Second
	cl.Call(call(rm.Commit), e, func(r rm.Result) { slow <- r })
	for len(slow) == 0 { // until the slow call times out
		if r := ask(t, cl, call(rm.Prepare), e); r.Kind != rm.Yes {
			t.Fatalf("result = %+v, want yes", r)
		}
	}
	if _, idle := open(cl); idle != 1 {
		t.Errorf("%d idle connections, want 1", idle)
	}
}
