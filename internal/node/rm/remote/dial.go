package remote

import (
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

// newDialer returns a dialer that connects only to permitted addresses, whatever a name resolves to.
func newDialer(cfg Config) net.Dialer {
	return net.Dialer{
		Timeout:   cfg.DialTimeout,
		KeepAlive: 30 * time.Second,
		Control: func(_, address string, _ syscall.RawConn) error {
			return checkAddress(address, cfg.AllowedNetworks)
		},
	}
}

// asciiHost converts a host name to the ASCII form that DNS uses.
func asciiHost(host string) (string, error) {
	for i := range len(host) {
		if host[i] >= utf8.RuneSelf {
			return idna.Lookup.ToASCII(host)
		}
	}
	return host, nil
}

var nat64 = netip.MustParsePrefix("64:ff9b::/96")

// checkAddress checks a resolved address just before connecting, so that neither an alternative spelling
// of the address nor a second DNS lookup can bypass the check.
func checkAddress(address string, allowed []netip.Prefix) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("address %q: %w", address, err)
	}
	ip := ap.Addr().WithZone("").Unmap()
	if nat64.Contains(ip) { // the IPv4 address a gateway would connect to
		b := ip.As16()
		ip = netip.AddrFrom4([4]byte(b[12:]))
	}
	if len(allowed) == 0 {
		if ip.IsUnspecified() || ip.IsMulticast() || ip.IsLinkLocalUnicast() {
			return fmt.Errorf("address %s is not allowed for a participant", ip)
		}
		return nil
	}
	for _, p := range allowed {
		if p.Contains(ip) {
			return nil
		}
	}
	return fmt.Errorf("address %s is outside the allowed networks", ip)
}
