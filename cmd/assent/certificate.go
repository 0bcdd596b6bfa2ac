package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/node/cluster/peer"
	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/node/server"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// certificates builds a node's TLS configuration from the files named in its settings. The files are
// checked for changes at each handshake, so a renewal needs no restart.
type certificates struct {
	*config.Serve
	*watchedFiles

	// nonPeerCAs holds the CAs of clients and services, by flag. A certificate that they sign must never
	// be accepted as a node's.
	nonPeerCAs map[string]func() *pki.Bundle
	expiries   map[string]func() time.Time // by use
	presented  *expiry.Watch
}

// addTLS configures TLS for the node's API, its calls to services and its peer port.
func addTLS(node *node.Config, settings *config.Serve, files *watchedFiles) error {
	c := &certificates{settings, files, map[string]func() *pki.Bundle{}, map[string]func() time.Time{}, new(expiry.Watch)}
	node.Cluster.Certificates, node.Cluster.Presented, node.Calls.Expiries = c.expiries, c.presented, c.presented
	for _, use := range []string{wire.ServiceCertificate, wire.ClientCertificate} {
		c.registry.MustRegister(presentedGauge{c.presented, use})
	}
	if err := c.api(&node.API); err != nil {
		return err
	}
	if err := c.participants(node); err != nil {
		return err
	}
	return c.peers(&node.Port)
}

func (c *certificates) api(api *server.Config) error {
	if c.TLSCert == "" {
		return nil
	}
	own, err := c.pair("api", "--tls-cert, --tls-key", c.TLSCert, c.TLSKey, true, nil)
	if err != nil {
		return err
	}
	api.TLS = &server.TLS{Certificate: own, AcceptPlain: c.AcceptPlain, Expiries: c.presented}
	if c.ClientCA == "" {
		return nil
	}
	clients, err := c.bundle("client-ca", c.ClientCA)
	if err != nil {
		return err
	}
	c.nonPeerCAs["--client-ca"] = clients
	api.TLS.ClientAuthorities = func() *x509.CertPool { return clients().Pool }
	return nil
}

func (c *certificates) participants(node *node.Config) error {
	settings := newCallSettings(c.Serve)
	node.Cluster.CallSettings = func() string { return settings.digest() }
	if c.ParticipantCA != "" {
		services, err := c.bundle("participant-ca", c.ParticipantCA)
		if err != nil {
			return err
		}
		node.Calls.Authorities = func() *x509.CertPool { return services().WithSystem() }
		settings = append(settings, func() (authorities []string) {
			for _, authority := range services().Certificates {
				authorities = append(authorities, string(authority.Signature))
			}
			return authorities
		})
		if c.Identities != "" { // without authentication the API is open to services anyway, so a shared CA is safe
			c.nonPeerCAs["--participant-ca"] = services
		}
	}
	if c.ParticipantCert == "" {
		return nil
	}
	own, err := c.pair("participant", "--participant-cert, --participant-key", c.ParticipantCert, c.ParticipantKey, true, nil)
	if err != nil {
		return err
	}
	settings = append(settings, func() []string { // only the issuer, since each node may have a certificate of its own
		leaf := own().Leaf
		return []string{string(leaf.RawIssuer), string(leaf.AuthorityKeyId)}
	})
	node.Calls.TLS = &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetClientCertificate: func(asked *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if cert := own(); asked.SupportsCertificate(cert) == nil {
				return cert, nil
			}
			return &tls.Certificate{}, nil // the service wants another CA, but may accept no certificate
		},
	}
	return nil
}

func (c *certificates) peers(port *peer.Config) error {
	if c.Peer == "" || c.PeerCert == "" {
		return nil
	}
	nodes, err := c.bundle("peer-ca", c.PeerCA)
	if err != nil {
		return err
	}
	own, err := c.pair("peer", "--peer-cert, --peer-key", c.PeerCert, c.PeerKey, c.Identities != "", func(cert *tls.Certificate) error {
		return verifyPeerCert(cert, nodes().Pool)
	})
	if err != nil {
		return err
	}
	c.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_peer_certificate_expires_seconds", Help: "Unix time at which the peer certificate expires; 0 if it cannot be read.",
	}, func() float64 {
		cert, err := input.AnyKeyPair(c.PeerCert, c.PeerKey)
		if err != nil {
			return 0
		}
		return float64(cert.Leaf.NotAfter.Unix())
	}))
	if err := c.checkPeerOnly(nodes().Certificates); err != nil {
		return fmt.Errorf("--peer-ca: %s: %w", c.PeerCA, err)
	}
	port.AcceptPlain = c.AcceptPlain
	port.Authorities = func() *x509.CertPool { return nodes().Pool }
	port.TLS = &tls.Config{
		MinVersion: tls.VersionTLS13, ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own(), nil },
		// Check on every connection: the files may have changed since startup, and the client CA may be an
		// intermediate under the peer CA.
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := c.checkPeerOnly(slices.Concat(s.VerifiedChains...)); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
			}
			return nil
		},
	}
	return nil
}

// verifyPeerCert returns an error if cert was not issued by a peer CA. This detects a renewal from the
// wrong CA early. Other nodes would notice only when they next connect, possibly after every node has
// been renewed.
func verifyPeerCert(cert *tls.Certificate, cas *x509.CertPool) error {
	options := x509.VerifyOptions{Roots: cas, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	for _, der := range cert.Certificate[1:] {
		if intermediate, err := x509.ParseCertificate(der); err == nil {
			options.Intermediates.AddCert(intermediate)
		}
	}
	if _, err := cert.Leaf.Verify(options); errors.As(err, new(x509.UnknownAuthorityError)) { // expiry has its own finding
		return errors.New("the certificate is not signed by a CA in --peer-ca, so other nodes will reject it: " +
			"renew it from the directory that contains the cluster's CAs")
	}
	return nil
}

// checkPeerOnly returns an error if any of the CAs is also trusted for clients or services.
func (c *certificates) checkPeerOnly(cas []*x509.Certificate) error {
	for flag, otherCAs := range c.nonPeerCAs {
		if i := slices.IndexFunc(cas, otherCAs().Has); i >= 0 {
			return fmt.Errorf("the CA %q is also in %s, so a client or service could impersonate a node: "+
				"use a separate CA for the nodes, as 'assent secure init' does",
				cas[i].Subject.CommonName, flag)
		}
	}
	return nil
}

// pair loads a certificate and its key, and reloads them when they change. While a renewal has replaced
// only one of the two files, the previous pair stays in use.
//
// Unless strict is set, a flaw that earlier versions tolerated only causes a warning. If validate is not nil
// and returns an error, the error is reported but the certificate is still used, because the CA file may
// be about to be updated too.
func (c *certificates) pair(
	use, flags, certFile, keyFile string, strict bool, validate func(*tls.Certificate) error,
) (func() *tls.Certificate, error) {
	latest, err := watchFiles(c.watchedFiles, flags, []string{certFile, keyFile}, func() (*tls.Certificate, error) {
		cert, pairErr := input.KeyPair(certFile, keyFile)
		if pairErr == nil || strict {
			return cert, pairErr
		}
		cert, err := input.AnyKeyPair(certFile, keyFile)
		if err == nil {
			c.log.Warn("using a certificate despite a problem", "flag", flags, "error", pairErr)
		}
		return cert, err
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flags, err)
	}
	if !strict {
		c.watchMode(flags, keyFile)
	}
	if validate != nil {
		c.loadErrors[flags] = func() error { return cmp.Or(latest.Trouble(), validate(latest.Get())) }
		if err := c.loadErrors[flags](); err != nil { // log it: such a node cannot join, so its findings are not visible
			c.log.Warn("using a certificate despite a problem", "flag", flags, "error", err)
		}
	}
	c.watchExpiry(use, certFile, func() time.Time { return latest.Fresh().Leaf.NotAfter })
	return latest.Fresh, nil
}

// bundle loads a file of CA certificates, and reloads it when it changes.
func (c *certificates) bundle(flag, file string) (func() *pki.Bundle, error) {
	latest, err := watchFiles(c.watchedFiles, "--"+flag, []string{file}, func() (*pki.Bundle, error) { return pki.ReadBundle(file) })
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", flag, err)
	}
	c.watchExpiry(flag, file, func() time.Time {
		return slices.MinFunc(latest.Fresh().Certificates, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
	})
	return latest.Fresh, nil
}

// watchExpiry exports a certificate's expiry time as a metric and in the node's vitals. An expired
// certificate does not prevent startup: the node can do the rest of its work, and picks up the renewal.
func (c *certificates) watchExpiry(use, file string, expires func() time.Time) {
	c.expiries[use] = expires
	if at := expires(); time.Now().After(at) {
		c.log.Warn("a certificate has expired", "file", file, "at", at, "hint", "renew it (assent secure cert); no restart is needed")
	}
	options := prometheus.GaugeOpts{Name: expiryMetric, Help: expiryHelp, ConstLabels: prometheus.Labels{"use": use}}
	c.registry.MustRegister(prometheus.NewGaugeFunc(options, func() float64 { return float64(expires().Unix()) }))
}

const (
	expiryMetric = "assent_certificate_expiry_timestamp_seconds"
	expiryHelp   = "Unix time at which a certificate in use expires; for a CA file, services or clients, the earliest expiry."
)

// presentedGauge exports the earliest expiry among the certificates of services or of clients, while one is due.
type presentedGauge struct {
	watch *expiry.Watch
	use   string
}

func (g presentedGauge) desc() *prometheus.Desc {
	return prometheus.NewDesc(expiryMetric, expiryHelp, nil, prometheus.Labels{"use": g.use})
}

// Describe implements prometheus.Collector.
func (g presentedGauge) Describe(ch chan<- *prometheus.Desc) { ch <- g.desc() }

// Collect implements prometheus.Collector.
func (g presentedGauge) Collect(ch chan<- prometheus.Metric) {
	for _, c := range g.watch.Due(time.Now()) {
		if c.Use == g.use {
			ch <- prometheus.MustNewConstMetric(g.desc(), prometheus.GaugeValue, float64(c.Expires.Unix()))
			return
		}
	}
}
