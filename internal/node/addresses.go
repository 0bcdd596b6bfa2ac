package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/node/cluster"
)

// listeners holds a node's listeners. Those that are not configured are nil.
type listeners struct{ http, grpc, peer net.Listener }

func (l *listeners) close() {
	for _, l := range []net.Listener{l.http, l.grpc, l.peer} {
		if l != nil {
			_ = l.Close() // most are already closed
		}
	}
}

func listenOn(ctx context.Context, c *Config) (*listeners, error) {
	l := &listeners{}
	for _, a := range []struct {
		flag, address string
		into          *net.Listener
	}{{"http", c.HTTP, &l.http}, {"grpc", c.GRPC, &l.grpc}, {"peer", c.Peer, &l.peer}} {
		if a.address == "" {
			continue
		}
		var err error
		if *a.into, err = Listen(ctx, a.flag, a.address); err != nil {
			l.close()
			return nil, err
		}
	}
	return l, nil
}

// Listen listens on address. flag is the name of the flag that set it, for error messages.
func Listen(ctx context.Context, flag, address string) (net.Listener, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err == nil {
		return l, nil
	}
	hint := "choose another one"
	if errors.Is(err, syscall.EADDRINUSE) {
		hint = "another process listens there: is a coordinator already running? Stop it, or choose another address"
	}
	return nil, fmt.Errorf("cannot listen on --%s %s: %w (%s)", flag, address, err, hint)
}

// URL returns the URL at which this process can reach its own REST API.
func (m *Node) URL() string {
	host, port, err := net.SplitHostPort(m.HTTP.String())
	if ip := net.ParseIP(host); err == nil && ip != nil && ip.IsUnspecified() {
		return m.cfg.scheme() + net.JoinHostPort("127.0.0.1", port)
	}
	return m.cfg.scheme() + m.HTTP.String()
}

// scheme returns the REST API's URL scheme. While the API accepts both TLS and plaintext, it returns
// http, which every client can use.
func (c *Config) scheme() string {
	if c.API.TLS == nil || c.API.TLS.AcceptPlain {
		return "http://"
	}
	return "https://"
}

// advertisedAddresses computes the addresses that this node advertises.
func advertisedAddresses(c *Config, l *listeners, member string) (cluster.Self, error) {
	self := cluster.Self{Member: member, Name: c.Name, Zone: c.Zone, HTTP: c.AdvertiseHTTP, GRPC: c.AdvertiseGRPC, Protection: c.Protection}
	http := func() string {
		if l.http == nil {
			return ""
		}
		return c.scheme() + apiAt(c, c.HTTP, l.http)
	}
	if l.peer == nil { // a standalone node has no peers to advertise to
		self.HTTP, self.GRPC = cmp.Or(self.HTTP, http()), cmp.Or(self.GRPC, apiAt(c, c.GRPC, l.grpc))
		return self, nil
	}
	var err error
	if self.Peer, err = cluster.PeerAddress(c.Data, member, c.AdvertisePeer, c.Founders[c.Name], c.Peer,
		certifiedAddress(c, reachedAt(l.peer))); err != nil {
		return self, err
	}
	// Do not advertise a loopback listener: on another machine, that address leads to a different node or
	// to nothing. The exception is a cluster whose nodes all run on one machine.
	hidden := func(api net.Listener) bool { return api != nil && onLoopback(api) && !onLoopback(l.peer) }
	if self.HTTP == "" && !hidden(l.http) {
		self.HTTP = http()
	}
	if self.GRPC == "" && !hidden(l.grpc) {
		self.GRPC = apiAt(c, c.GRPC, l.grpc)
	}
	for _, a := range []struct {
		api                         string
		listener                    net.Listener
		advertised, flag, advertise string
	}{
		{"REST", l.http, self.HTTP, "--http " + c.HTTP, "--advertise-http"},
		{"gRPC", l.grpc, self.GRPC, "--grpc " + c.GRPC, "--advertise-grpc"},
	} {
		if a.advertised == "" && a.listener != nil {
			c.Logger.Warn("other machines cannot reach this API of the node, so no address is advertised for it", "api", a.api, "listening", a.flag,
				"hint", "listen on an address of this machine, or on all with :PORT; or advertise a proxy's address with "+a.advertise)
		}
	}
	return self, nil
}

// certifiedAddress returns the address at which peers should dial this node. It substitutes the host name from
// --peer if the certificate covers that name but not the resolved address, where TLS verification
// would fail.
func certifiedAddress(c *Config, address string) string {
	if c.Port.TLS == nil {
		return address
	}
	cert, err := c.Port.TLS.GetCertificate(nil)
	host, port, err2 := net.SplitHostPort(address)
	name, _, err3 := net.SplitHostPort(c.Peer)
	if errors.Join(err, err2, err3) != nil || cert.Leaf.VerifyHostname(host) == nil || cert.Leaf.VerifyHostname(name) != nil {
		return address
	}
	return net.JoinHostPort(name, port)
}

// apiAt returns the address at which clients reach an API that was configured to listen on given. With
// TLS, it prefers a host that is in the certificate and leads to the listener.
func apiAt(c *Config, given string, l net.Listener) string {
	address := reachedAt(l)
	host, port, err := net.SplitHostPort(address)
	if err != nil || c.API.TLS == nil {
		return address
	}
	cert := c.API.TLS.Certificate().Leaf
	name, _, _ := net.SplitHostPort(given)
	hosts := []string{host, name}
	if name == "" || net.ParseIP(name).IsUnspecified() {
		hosts = append(hosts, pki.Names(cert)...)
	}
	for _, h := range hosts {
		if cert.VerifyHostname(h) == nil && !strings.HasPrefix(h, "*") {
			return net.JoinHostPort(h, port)
		}
	}
	return address
}

func onLoopback(l net.Listener) bool {
	a, ok := l.Addr().(*net.TCPAddr)
	return ok && a.IP.IsLoopback()
}

// reachedAt returns a listener's address, with the host name in place of a wildcard address.
func reachedAt(l net.Listener) string {
	if l == nil {
		return ""
	}
	host, port, err := net.SplitHostPort(l.Addr().String())
	if ip := net.ParseIP(host); err == nil && ip != nil && ip.IsUnspecified() {
		if name, err := os.Hostname(); err == nil {
			return net.JoinHostPort(name, port)
		}
	}
	return l.Addr().String()
}
