package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/net/idna"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/text/input"
)

// Hosts lists the host names that requests over loopback may use, in addition to localhost and the loopback
// addresses. It protects against DNS rebinding.
//
// A server on loopback typically requires no authentication and trusts every local process. A web page in a
// local browser can reach it too, by pointing its own domain at 127.0.0.1. The browser then treats the
// server as the page's origin and lets the page read every response. Only the Host header reveals such a
// request. Requests to other addresses are not checked: the host name proves nothing there, and those
// addresses are meant for trusted networks.
type Hosts struct {
	names    []string     // normalized by canonicalHost; "*.NAME" matches all subdomains, "*" any host
	hint     string       // included in each rejection
	log      *slog.Logger // nil means slog.Default()
	loggedAt atomic.Int64 // when a rejection was last logged, in Unix seconds
}

// hostLogInterval is the minimum interval in seconds between logged rejections. A proxy may send many requests
// per second.
const hostLogInterval = 60

// NewHosts returns a Hosts that allows only local names. The hint tells a rejected client what to do.
func NewHosts(hint string, log *slog.Logger) *Hosts { return &Hosts{hint: hint, log: log} }

// HostHint is the rejection hint for the coordinator's API.
const HostHint = "use localhost or 127.0.0.1; if you connect through a proxy on the coordinator's machine, " +
	"or by another host name, start the coordinator with --allow-host and that name"

// Allow adds a host, given as a name or address with an optional port, or as a URL. *.NAME matches all
// subdomains of NAME, and * matches any host.
func (h *Hosts) Allow(text string) error {
	host := strings.TrimSpace(text)
	if strings.Contains(host, "://") {
		u, err := url.Parse(host)
		if err != nil {
			return fmt.Errorf("%q is not a host: %w", text, err)
		}
		host = u.Host
	}
	name := canonicalHost(host)
	if domain := strings.TrimPrefix(name, "*."); name != "*" &&
		(domain == "" || domain[0] == '.' || strings.Contains(domain, ",") || !input.Host(domain)) {
		return fmt.Errorf("%q is not a host: use a host name, *.NAME for all its subdomains, or * for any host", text)
	}
	h.names = append(h.names, name)
	return nil
}

// canonicalHost returns the canonical form of a host, without its port.
func canonicalHost(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().WithZone("").String()
	}
	if ascii, err := idna.Punycode.ToASCII(host); err == nil {
		return ascii
	}
	return host
}

// localNames are the usual names of loopback in /etc/hosts. A web page's DNS server cannot control them.
var localNames = []string{"localhost", "localhost.localdomain", "ip6-localhost", "ip6-loopback"}

func (h *Hosts) allowed(host string) bool {
	name := canonicalHost(host)
	if slices.Contains(localNames, name) || strings.HasSuffix(name, ".localhost") {
		return true
	}
	if ip, err := netip.ParseAddr(name); err == nil && (ip.IsLoopback() || ip.IsUnspecified()) {
		return true // 0.0.0.0 also reaches this host, and an IP address cannot be rebound
	}
	for _, n := range h.names {
		if n == name || n == "*" || strings.HasPrefix(n, "*.") && strings.HasSuffix(name, n[1:]) {
			return true
		}
	}
	return false
}

// check rejects a request over loopback for a host that is not allowed. local is the server's end of the
// connection.
func (h *Hosts) check(local net.Addr, host string) error {
	if tcp, ok := local.(*net.TCPAddr); !ok || !tcp.IP.IsLoopback() || h.allowed(host) {
		return nil
	}
	if now, last := time.Now().Unix(), h.loggedAt.Load(); now-last >= hostLogInterval && h.loggedAt.CompareAndSwap(last, now) {
		log := h.log
		if log == nil {
			log = slog.Default()
		}
		log.Warn("a loopback request named an unknown host: it came from a local proxy, or from a web page trying to gain access",
			"host", host[:min(len(host), 100)], "hint", h.hint)
	}
	return reason.New(reason.UnknownHost, h.hint, "the request arrived over loopback but names the host %.100q", host)
}

// Guard returns a handler that checks the host of every request before it calls next.
func (h *Hosts) Guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		err := h.check(local, r.Host)
		if err == nil {
			next.ServeHTTP(w, r)
			return
		}
		p := problemOf(err)
		var text []byte
		body, err := p.statusJSON()
		if err == nil {
			text, err = rest.Encode(body)
		}
		if err != nil { // unreachable: this status always encodes
			text = []byte(p.err.Message)
		}
		writeJSONHeader(w, p.code.http, len(text)+1)
		_, _ = w.Write(append(text, '\n')) // fails only if the client has disconnected
	})
}

func (h *Hosts) checkCall(ctx context.Context) error {
	from, _ := peer.FromContext(ctx)
	if from == nil {
		return nil
	}
	if err := h.check(from.LocalAddr, strings.Join(metadata.ValueFromIncomingContext(ctx, ":authority"), ",")); err != nil {
		p := problemOf(err)
		return p.statusGRPC()
	}
	return nil
}

// guardUnary and guardStream are the gRPC equivalents of Guard. They check the :authority header.
func (h *Hosts) guardUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err := h.checkCall(ctx); err != nil {
		return nil, err
	}
	return next(ctx, req)
}

func (h *Hosts) guardStream(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := h.checkCall(stream.Context()); err != nil {
		return err
	}
	return next(srv, stream)
}
