package serve

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// This file decides what counts as "this host" for a service that cannot authenticate its callers.

const keyRemedy = "set " + keyFileVariable + ", or Unsigned on a trusted network"

var errNotLocal = errors.New("the service has no signing key, and accepts only local calls: " + keyRemedy)

// isLocal reports whether a request comes from this host, as far as proxies reveal that.
func isLocal(r *http.Request) bool {
	if r.Header.Get("Forwarded") != "" {
		return false
	}
	for _, hops := range r.Header.Values("X-Forwarded-For") {
		for hop := range strings.SplitSeq(hops, ",") {
			if !parseIP(strings.TrimSpace(hop)).IsLoopback() {
				return false
			}
		}
	}
	if ip := parseIP(r.RemoteAddr); ip.IsValid() {
		return ip.IsLoopback()
	}
	_, overUnixSocket := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr)
	return overUnixSocket || r.RemoteAddr == "" // a server always sets RemoteAddr
}

// parseIP returns the IP of an address whose port is optional, or the zero Addr.
func parseIP(address string) netip.Addr {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	ip, _ := netip.ParseAddr(address)
	return ip.Unmap()
}

// CheckLocalURL returns an error if calls to a URL may come from another host. It leaves a malformed URL to the coordinator.
func CheckLocalURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" {
		return nil //nolint:nilerr // the coordinator's rejection explains more
	}
	host := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	// A call to 0.0.0.0 also arrives over loopback.
	if ip := parseIP(host); ip.IsLoopback() || ip.IsUnspecified() || host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return nil
	}
	return fmt.Errorf("the service has no signing key, so it would refuse calls to %s from other hosts: %s", u.Host, keyRemedy)
}
