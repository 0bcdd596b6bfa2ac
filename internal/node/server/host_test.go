package server

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
)

func listenLocally(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// serveLocally runs both protocols on loopback, with some hosts allowed.
func serveLocally(t *testing.T, f *fake, allowed ...string) (rest, rpc string) {
	t.Helper()
	s := newServer(t, f, Limits{})
	for _, name := range allowed {
		if err := s.hosts.Allow(name); err != nil {
			t.Fatal(err)
		}
	}
	h, g := listenLocally(t), listenLocally(t)
	served := make(chan error, 1)
	go func() { served <- s.Serve(h, g) }()
	t.Cleanup(func() {
		s.Close()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return h.Addr().String(), g.Addr().String()
}

// After DNS rebinding, a web page sends its own name as the Host. Every method and path must
// reject it.
func TestForeignHostIsRejectedOnLoopback(t *testing.T) {
	f := &fake{ready: true}
	address, _ := serveLocally(t, f)
	for _, r := range [][2]string{
		{http.MethodGet, "/v1/transactions"},
		{http.MethodPost, "/v1/transactions"},
		{http.MethodPut, "/v1/services/a"},
		{http.MethodGet, "/v1/cluster"},
		{http.MethodGet, "/v1/backup"},
		{http.MethodGet, "/healthz"},
		{http.MethodGet, "/readyz"},
		{http.MethodGet, "/metrics"},
		{http.MethodGet, "/none"},
		{http.MethodOptions, "/v1/transactions"},
	} {
		req, err := http.NewRequestWithContext(t.Context(), r[0], "http://"+address+r[1], strings.NewReader(operations(`{"service":"a","payload":1}`)))
		if err != nil {
			t.Fatal(err)
		}
		req.Host = "page.example:7070"
		req.Header.Set("Origin", "http://page.example:7070") // same-origin from the browser's point of view
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusForbidden || !strings.Contains(string(body), `"UNKNOWN_HOST"`) || !strings.Contains(string(body), "--allow-host") {
			t.Errorf("%s %s: %d %s %v", r[0], r[1], resp.StatusCode, body, err)
		}
	}
	if len(f.submits) != 0 {
		t.Errorf("%d submissions came through", len(f.submits))
	}
	http.DefaultClient.CloseIdleConnections()
}

func TestLoopbackAcceptsOnlyKnownHostHeaders(t *testing.T) {
	address, _ := serveLocally(t, &fake{ready: true}, "https://Assent.example:8443/api", "proxy.internal", " *.svc.example", "bücher.example", "192.0.2.7:80")
	for host, want := range map[string]int{
		"localhost": 200, "LocalHost:7070": 200, "localhost.": 200, "n1.localhost:1": 200,
		"127.0.0.1": 200, "127.0.0.1:7070": 200, "127.9.9.9": 200, "[::1]": 200, "[::1]:7070": 200, "[::ffff:127.0.0.1]:7070": 200,
		"0.0.0.0:7070": 200, "[::]:7070": 200, "localhost.localdomain": 200, "ip6-localhost:7070": 200,
		"assent.example": 200, "ASSENT.EXAMPLE.:8443": 200, "proxy.internal:80": 200, "a.svc.example": 200, "a.b.svc.example": 200, "xn--bcher-kva.example": 200, "192.0.2.7": 200,

		"": 403, "page.example": 403, "localhost.page.example": 403, "127.0.0.1.page.example": 403, "notlocalhost": 403, "svc.example": 403, "asvc.example": 403,
		"192.0.2.1": 403, "[2001:db8::1]": 403, "localhost:80:80": 403, "a.proxy.internal": 403,
	} {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		version := "1.1"
		if host == "" {
			version = "1.0" // HTTP/1.0 does not require a Host header
		}
		fmt.Fprintf(c, "GET /readyz HTTP/%s\r\nHost: %s\r\n\r\n", version, host)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(host, err)
		}
		_ = resp.Body.Close()
		_ = c.Close()
		if resp.StatusCode != want {
			t.Errorf("%q: %d, want %d", host, resp.StatusCode, want)
		}
	}
}

// Host names are checked only on loopback addresses.
func TestHostIsCheckedOnlyOnLoopback(t *testing.T) {
	h := NewHosts(HostHint, slog.New(slog.DiscardHandler))
	for _, local := range []net.Addr{nil, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 7070}, &net.UnixAddr{Name: "assent", Net: "unix"}} {
		if err := h.check(local, "assent.example"); err != nil {
			t.Errorf("%v: %v", local, err)
		}
	}
	if err := h.check(&net.TCPAddr{IP: net.IPv6loopback}, "assent.example"); err == nil {
		t.Error("an unknown host was accepted on ::1")
	}
	if err := h.Allow("*"); err != nil || h.check(&net.TCPAddr{IP: net.IPv6loopback}, "") != nil {
		t.Error("* does not allow any host")
	}
	for _, bad := range []string{"", " ", ":7070", "a b", "a.*.b", "*a", "http://", "a/b", "user@a", "a,b", "a;b", "$HOST", ".example.com", "a:b:c d"} {
		if err := h.Allow(bad); err == nil {
			t.Errorf("%q was accepted as a host", bad)
		}
	}
}

func TestLoopbackAcceptsOnlyKnownGRPCAuthorities(t *testing.T) {
	_, address := serveLocally(t, &fake{ready: true}, "proxy.internal")
	for authority, want := range map[string]codes.Code{"": codes.OK, "localhost:7071": codes.OK, "proxy.internal": codes.OK, "page.example:7071": codes.PermissionDenied} {
		options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
		if authority != "" {
			options = append(options, grpc.WithAuthority(authority))
		}
		c, err := grpc.NewClient("passthrough:///"+address, options...)
		if err != nil {
			t.Fatal(err)
		}
		ctx := testContext(t)
		_, listed := assentv1.NewRegistryServiceClient(c).ListServices(ctx, &assentv1.ListServicesRequest{})
		_, checked := healthpb.NewHealthClient(c).Check(ctx, &healthpb.HealthCheckRequest{})
		watch, watched := healthpb.NewHealthClient(c).Watch(ctx, &healthpb.HealthCheckRequest{})
		if watched == nil {
			_, watched = watch.Recv()
		}
		for _, err := range []error{listed, checked, watched} {
			st := status.Convert(err)
			if st.Code() != want {
				t.Errorf("%q: %v", authority, err)
			} else if want != codes.OK && st.Details()[0].(*errdetails.ErrorInfo).GetReason() != "UNKNOWN_HOST" {
				t.Errorf("%q: %v", authority, st.Details())
			}
		}
		_ = c.Close()
	}
}
