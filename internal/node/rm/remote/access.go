package remote

import (
	"context"
	"encoding/hex"
	"net"
	"net/netip"
	"net/url"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// MissingSetting returns the cause and the missing setting if this node's flags rule out calls to a URL. It uses no network, so
// it passes every host name. credential may be empty.
func (t *Transport) MissingSetting(target, credential string) (cause wire.ObstacleCause, flag string) {
	allowed := t.pool.cfg.AllowedNetworks
	if credential == "" && len(allowed) == 0 {
		return "", ""
	}
	u, err := url.Parse(target)
	if err != nil {
		return "", ""
	}
	u = asHTTP(u)
	if c, has := t.credentials[credential]; credential != "" && (!has || !sameOrigin(c.Origin, u)) {
		origin := u.Host
		if u.Scheme != "https" {
			origin = u.Scheme + "://" + u.Host
		}
		return wire.LacksCredential, "--credential " + credential + "@" + origin + "=FILE"
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil && checkAddress(net.JoinHostPort(u.Hostname(), "0"), allowed) != nil {
		ip = ip.WithZone("").Unmap()
		return wire.NetworkForbidden, "--allow-network " + netip.PrefixFrom(ip, ip.BitLen()).String()
	}
	return "", ""
}

// Greet is like Ping, but tells a rejected client certificate from other failures. In TLS 1.3, that rejection arrives
// only after the handshake.
func (t *Transport) Greet(ctx context.Context, u *url.URL) rm.Result {
	err := t.greet(ctx, u)
	if deniesCertificate(err) {
		return rm.Denied("see --participant-cert: " + err.Error())
	}
	return rm.Result{Responded: err == nil}
}

// SigningKeyIDs returns a short name for each of this node's signing keys, from which no key can be derived.
func (t *Transport) SigningKeyIDs() (ids []string) {
	if t.signingKeys == nil {
		return nil
	}
	for _, key := range t.signingKeys() {
		ids = append(ids, hex.EncodeToString(key.Derive("key id")[:8])) // no service has this name
	}
	return ids
}
