package serveproc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Secrets describes the output of `assent secure init` for the nodes of a cluster.
type Secrets struct {
	Dir   string // contains the CAs, and a directory for each node
	Token string // the admin's API token
}

// NewSecrets runs `assent secure init` for the nodes. They use them after Process.Protect.
func (c *Cluster) NewSecrets(ctx context.Context, dir string) (*Secrets, error) {
	var nodes []string
	for _, n := range c.Nodes {
		nodes = append(nodes, n.Name+"=127.0.0.1")
	}
	// With --existing, the addresses and data directories still come from the flags.
	out, err := exec.CommandContext(ctx, c.Nodes[0].binary, "secure", "init", dir, "--existing", "--json",
		"--nodes", strings.Join(nodes, ",")).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("secure init: %w: %s", err, out)
	}
	s := &Secrets{Dir: dir}
	return s, json.Unmarshal(out, s)
}

// Protect creates secrets in dir, and configures every node to start with TLS, authentication and signed
// calls.
func (c *Cluster) Protect(ctx context.Context, dir string) (*Secrets, error) {
	s, err := c.NewSecrets(ctx, dir)
	if err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		if err := n.Protect(s); err != nil {
			return nil, err
		}
	}
	if c.Links != nil {
		c.Links.useTLS(s.PeerTLS)
	}
	return s, nil
}

// Protect makes the node use its configuration file from s at its next start. From now on its URL uses
// HTTPS, and Get authenticates as the admin.
func (p *Process) Protect(s *Secrets) error {
	config, err := s.TLS()
	if err != nil {
		return err
	}
	p.config, p.URL = s.File(p.Name, "assent.yaml"), "https://"+p.http
	p.client.Transport = &Bearer{&http.Transport{DisableKeepAlives: true, TLSClientConfig: config}, s.Token}
	return nil
}

// CAFile returns the path of the CA certificate for APIs, clients and services.
func (s *Secrets) CAFile() string { return filepath.Join(s.Dir, "ca.pem") }

// File returns the path of a file in a node's directory.
func (s *Secrets) File(node, name string) string { return filepath.Join(s.Dir, node, name) }

// PeerCAFile returns the path of the CA certificate for connections between nodes.
func (s *Secrets) PeerCAFile() string { return filepath.Join(s.Dir, "peer-ca.pem") }

// TLS returns the TLS configuration for an API client.
func (s *Secrets) TLS() (*tls.Config, error) { return tlsConfigWithCA(s.CAFile()) }

func tlsConfigWithCA(file string) (*tls.Config, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s holds no certificate", file)
	}
	return &tls.Config{RootCAs: pool}, nil
}

// PeerTLS returns a TLS configuration with the node's peer certificate, for use as a client or a server.
func (s *Secrets) PeerTLS(node string) (*tls.Config, error) {
	config, err := tlsConfigWithCA(s.PeerCAFile())
	if err != nil {
		return nil, err
	}
	own, err := tls.LoadX509KeyPair(s.File(node, "peer.pem"), s.File(node, "peer.key"))
	config.Certificates, config.ServerName = []tls.Certificate{own}, "127.0.0.1"
	config.ClientCAs, config.ClientAuth = config.RootCAs, tls.RequireAndVerifyClientCert
	return config, err
}

// Bearer is a transport that sends a token with every request.
type Bearer struct {
	*http.Transport
	Token string // if empty, no token is sent
}

// RoundTrip implements http.RoundTripper.
func (b *Bearer) RoundTrip(r *http.Request) (*http.Response, error) {
	if b.Token != "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+b.Token)
	}
	return b.Transport.RoundTrip(r)
}
