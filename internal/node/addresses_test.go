package node

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/certtest"
)

// listening is a listener that has an address and nothing else.
type listening struct {
	net.Listener
	at string
}

func (l listening) Addr() net.Addr {
	a, err := net.ResolveTCPAddr("tcp", l.at) // numbers alone
	if err != nil {
		panic(err)
	}
	return a
}

// A loopback API address is advertised only if the peer address is on loopback too.
func TestLoopbackAPIIsAdvertisedOnlyWithALoopbackPeer(t *testing.T) {
	for _, c := range []struct {
		what, peer, http, grpc, advertised string
		wantHTTP, wantGRPC                 string
		warnings                           int
	}{
		{"alone", "", "127.0.0.1:7070", "127.0.0.1:7071", "", "http://127.0.0.1:7070", "127.0.0.1:7071", 0},
		{"all on one machine", "127.0.0.1:7172", "127.0.0.1:7170", "127.0.0.1:7171", "", "http://127.0.0.1:7170", "127.0.0.1:7171", 0},
		{"defaults, and nodes elsewhere", "10.0.0.1:7072", "127.0.0.1:7070", "127.0.0.1:7071", "", "", "", 2},
		{"no gRPC", "10.0.0.1:7072", "127.0.0.1:7070", "", "", "", "", 1},
		{"a proxy", "10.0.0.1:7072", "127.0.0.1:7070", "", "http://n1.test", "http://n1.test", "", 0},
		{"reachable", "10.0.0.1:7072", "10.0.0.1:7070", "10.0.0.1:7071", "", "http://10.0.0.1:7070", "10.0.0.1:7071", 0},
	} {
		s := &listeners{http: listening{at: c.http}}
		if c.peer != "" {
			s.peer = listening{at: c.peer}
		}
		if c.grpc != "" {
			s.grpc = listening{at: c.grpc}
		}
		var log bytes.Buffer
		self, err := advertisedAddresses(&Config{Data: t.TempDir(), Peer: c.peer, HTTP: c.http, GRPC: c.grpc, AdvertiseHTTP: c.advertised, Logger: slog.New(slog.NewTextHandler(&log, nil))}, s, "n1@1")
		if err != nil || self.Peer != c.peer || self.HTTP != c.wantHTTP || self.GRPC != c.wantGRPC || strings.Count(log.String(), "level=WARN") != c.warnings {
			t.Errorf("%s: %+v, %v\n%s", c.what, self, err, log.String())
		}
	}
}

// A joining node advertises the host name in --peer if its certificate has that name and no IP
// address.
func TestJoiningNodeAdvertisesItsCertificateHostName(t *testing.T) {
	ca := certtest.NewAuthority("ca")
	for _, c := range []struct {
		what, peer, want string
		cert             x509.Certificate
	}{
		{"a name", "n4.test:7072", "n4.test:7072", x509.Certificate{DNSNames: []string{"n4.test"}}},
		{"both", "n4.test:7072", "10.0.0.4:7072", x509.Certificate{DNSNames: []string{"n4.test"}, IPAddresses: []net.IP{net.IPv4(10, 0, 0, 4)}}},
		{"another name", "n4.test:7072", "10.0.0.4:7072", x509.Certificate{DNSNames: []string{"n5.test"}}},
		{"an address", "10.0.0.4:7072", "10.0.0.4:7072", x509.Certificate{DNSNames: []string{"n4.test"}}},
	} {
		pair := ca.Sign(c.cert).TLS
		cfg := &Config{Name: "n4", Data: t.TempDir(), Peer: c.peer, HTTP: "10.0.0.4:7070", Logger: slog.New(slog.DiscardHandler)}
		cfg.Port.TLS = &tls.Config{MinVersion: tls.VersionTLS13, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &pair, nil }}
		self, err := advertisedAddresses(cfg, &listeners{http: listening{at: "10.0.0.4:7070"}, peer: listening{at: "10.0.0.4:7072"}}, "n4@1")
		if err != nil || self.Peer != c.want {
			t.Errorf("%s: peer = %s, want %s; error: %v", c.what, self.Peer, c.want, err)
		}
	}
}
