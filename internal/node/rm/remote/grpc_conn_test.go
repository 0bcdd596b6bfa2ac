package remote

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	grpccredentials "google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var paying = returning(grpctest.Paid, nil)

func TestGRPCFailuresBeforeTheCallNameTheirCause(t *testing.T) {
	ca := certtest.NewAuthority("ca")
	plain := serveGRPC(t, paying)
	mutual := serveGRPC(t, paying, grpc.Creds(grpccredentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{ca.Issue("payment", "127.0.0.1").TLS}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: ca.Pool(),
	})))
	trusting := Config{TLS: &tls.Config{RootCAs: ca.Pool()}, DialTimeout: deadline}
	for _, c := range []struct {
		server string
		cfg    Config
		want   string
	}{
		{"grpc://" + porttest.Address(t), Config{}, "connection refused"},
		{"grpc://" + plain, Config{AllowedNetworks: prefixes(t, "127.0.0.2/32")}, "outside the allowed networks"},
		{"grpc://" + serve(t, voteYes).Listener.Addr().String(), Config{}, wire.NotGRPC},
		{"grpc://" + mutual, Config{}, wire.NotGRPC},
		{"grpcs://" + plain, trusting, "register it with grpc"},
		{"grpcs://" + mutual, Config{DialTimeout: deadline}, "--participant-ca"},
		{"grpcs://" + mutual, trusting, "--participant-cert"},
	} {
		p := newPayer(t, c.cfg, c.server)
		for range 20 { // a TLS alert races with our first write
			if r := p.send(payment(rm.Do)); !r.Undelivered || r.Responded || (r.Cause == failure.Silent) != (c.want == "connection refused") || !strings.Contains(r.Reason, c.want) {
				t.Fatalf("got %+v, want %q", r, c.want)
			}
		}
		u, _ := url.Parse(p.DoURL)
		if r := p.Greet(t.Context(), u); r.Responded || (r.Cause == failure.SignatureRefused) != (c.want == "--participant-cert") {
			t.Errorf("%s: Greet returned %+v", c.want, r)
		}
	}
	trusting.TLS.Certificates = []tls.Certificate{ca.Issue("node").TLS}
	p := newPayer(t, trusting, "grpcs://"+mutual)
	p.mustCharge(t)
	if err := p.Ping(p.DoURL, deadline); err != nil {
		t.Errorf("a server without the health service fails the ping: %v", err)
	}
}

func TestGRPCTunnelsThroughAProxy(t *testing.T) {
	l, targets := porttest.Listen(t), make(chan string, 1)
	grpctest.Serve(t, l, paying)
	proxy := serve(t, proxyTo(t, &httptest.Server{Listener: l}, targets))
	newPayer(t, Config{Proxy: through(t, proxy.URL), Lookup: unresolved}, "grpc://payment.invalid:50051").mustCharge(t)
	if got := receive(t, targets); got != "CONNECT payment.invalid:50051" {
		t.Errorf("the proxy got %s", got)
	}
}

func TestGRPCResumesWithTheFirstCallAfterAnOutage(t *testing.T) {
	address := porttest.Address(t)
	p := newPayer(t, Config{}, "grpc://"+address)
	for range 3 {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		server := grpctest.Serve(t, l, paying)
		p.mustCharge(t)
		server.GracefulStop()
		if r := p.send(payment(rm.Do)); !r.Undelivered || !strings.Contains(r.Reason, "connection refused") {
			t.Errorf("after a GOAWAY, want an attempt on a new connection, got %+v", r)
		}
	}
}

// fillChannels makes enough concurrent calls for three connections, and returns their proxy.
func fillChannels(t *testing.T, cfg Config) (*payer, *proxytest.Proxy) {
	const calls = 3 * callsPerChannel
	var arrived, connections atomic.Int32
	var clients sync.Map
	all := make(chan struct{})
	proxy := proxytest.New(t, serveGRPC(t, func(ctx context.Context, _, _ string) (string, error) {
		from, _ := peer.FromContext(ctx)
		if _, known := clients.LoadOrStore(from.Addr.String(), true); !known {
			connections.Add(1)
		}
		if arrived.Add(1) == calls {
			close(all)
		}
		select {
		case <-all:
		case <-ctx.Done():
		}
		return grpctest.Paid, nil
	}))
	p := newPayer(t, cfg, "grpc://"+proxy.Address)
	var callers sync.WaitGroup
	for range calls {
		callers.Go(func() { p.mustCharge(t) })
	}
	callers.Wait()
	if n := connections.Load(); n != 3 {
		t.Errorf("%d calls used %d connections, want 3", calls, n)
	}
	return p, proxy
}

func (p *payer) awaitNoConnection(t *testing.T) {
	t.Helper()
	testkit.Poller{Timeout: deadline}.Eventually(t, func() error {
		if n, _ := open(&client{pool: p.pool}); n != 0 {
			return fmt.Errorf("%d connections stay open", n)
		}
		return nil
	})
}

func TestGRPCClosesIdleConnections(t *testing.T) {
	p, _ := fillChannels(t, Config{IdleConnTimeout: time.Millisecond})
	p.awaitNoConnection(t)
}

func TestGRPCBlackHoleCostsOneTimeout(t *testing.T) {
	p, proxy := fillChannels(t, Config{})
	proxy.SetFilter(func(bool, []byte) proxytest.Verdict { return proxytest.Discard })
	p.Timeout = time.Second
	if r := p.send(payment(rm.Do)); !r.TimedOut || r.Undelivered {
		t.Errorf("on an open connection: %+v", r)
	}
	p.awaitNoConnection(t)
	p.Timeout = 50 * time.Millisecond
	if r := p.send(payment(rm.Do)); r.Cause != failure.Silent || !r.Undelivered {
		t.Errorf("on a connection whose server never speaks: %+v", r)
	}
	p.awaitNoConnection(t)
}

// An aborted saga skips the undo of an undelivered call, and trusts a refusal if no earlier attempt can have arrived.
func TestGRPCCallRunsAtMostOnceAndNeverIfUndelivered(t *testing.T) {
	var ran, undelivered sync.Map
	l := porttest.Listen(t)
	server := grpctest.Serve(t, l, func(_ context.Context, _, request string) (string, error) {
		if _, twice := ran.LoadOrStore(request, true); twice {
			t.Errorf("%s ran twice", request)
		}
		return grpctest.Paid, nil
	}, grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: 20 * time.Millisecond}))
	proxy := proxytest.New(t, l.Addr().String())
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(1, 2))
	proxy.SetFilter(func(bool, []byte) proxytest.Verdict {
		mu.Lock()
		defer mu.Unlock()
		if random.IntN(10) == 0 {
			return proxytest.Cut
		}
		return proxytest.Forward
	})
	p := newPayer(t, Config{}, "grpc://"+proxy.Address)
	var done, unknown, unsent atomic.Int32
	var callers sync.WaitGroup
	for caller := range 8 {
		callers.Go(func() {
			for i := range 250 {
				c := payment(rm.Do)
				c.Operations[0] = fmt.Appendf(nil, `{"order_id":"%d-%d"}`, caller, i)
				switch r := p.send(c); {
				case r.Undelivered:
					undelivered.Store(string(c.Operations[0]), unsent.Add(1))
				case r.Kind == rm.Executed:
					done.Add(1)
				default:
					unknown.Add(1)
				}
			}
		})
	}
	callers.Wait()
	server.Stop()
	for request := range undelivered.Range {
		if _, did := ran.Load(request); did {
			t.Errorf("%s ran, but was reported as undelivered", request)
		}
	}
	if min(done.Load(), unknown.Load(), unsent.Load()) == 0 {
		t.Errorf("want each outcome, got %d done, %d unknown and %d unsent", done.Load(), unknown.Load(), unsent.Load())
	}
}
