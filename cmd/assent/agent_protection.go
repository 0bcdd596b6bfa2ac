package main

import (
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/access"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/member"
	"github.com/assent-tx/assent/internal/server"
	"github.com/assent-tx/assent/internal/signature"
)

// protectAgents gives the agents in this process the node's protection, where they name none of their own.
func (c *serveCmd) protectAgents(node *member.Config) error {
	for _, s := range c.Agents {
		if err := errors.Join(c.protectListener(s, node.Calls.SigningKeys), logInAtOwnNode(s, &node.API)); err != nil {
			return fmt.Errorf("agent of %s: %w", s.Service, err)
		}
	}
	return nil
}

func (c *serveCmd) protectListener(s *agent.Settings, cluster func() []signature.ClusterKey) error {
	if c.AcceptPlain {
		return nil // other nodes may not sign yet, nor know the authority
	}
	if cluster != nil && s.ServiceKeyFile == "" {
		s.Keys = func() (texts []string) {
			for _, key := range signature.Derive(cluster(), s.Service) {
				texts = append(texts, key.Text())
			}
			return texts
		}
	}
	if !c.Secure {
		return nil
	}
	if s.TLSCert == "" {
		s.TLSCert, s.TLSKey = c.TLSCert, c.TLSKey
	}
	return s.Validate()
}

// logInAtOwnNode lets an agent that names no coordinator ask this node alone, which forwards: no other
// knows its token. The address is added once the node listens.
func logInAtOwnNode(s *agent.Settings, api *server.Config) error {
	if s.Coordinator != "" || api.TLS == nil && api.Logins.Identities == nil {
		return nil
	}
	s.OwnNode = &discovery.Config{Static: true}
	if ids := api.Logins.Identities; ids != nil {
		roles, err := access.Parse("register:" + s.Service)
		if err != nil {
			return err
		}
		s.OwnNode.Credentials.Token = ids.Issue("agent-"+s.Service, roles)
	}
	if api.TLS != nil {
		// The certificate itself is known, while its authority may not be, and it need not name loopback.
		s.OwnNode.TLS = &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, VerifyConnection: func(c tls.ConnectionState) error {
			if !c.PeerCertificates[0].Equal(api.TLS.Certificate().Leaf) {
				return errors.New("the certificate is not this node's")
			}
			return nil
		}}
	}
	return nil
}
