package bench

import (
	"crypto/tls"
	"net/http"

	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/text/input"
)

// Security holds what clients and participants need if Config.ServeFlags turn on TLS or authentication.
type Security struct {
	TLS              *tls.Config // for clients
	Authorization    []string    // the clients' Authorization header
	ParticipantFlags []string    // see ParticipantFiles
}

// ParticipantFiles are the flags of the participants' process.
type ParticipantFiles struct {
	TLSCert     string `name:"tls-cert" help:"Certificate to serve with."`
	TLSKey      string `name:"tls-key" help:"Private key of the certificate."`
	SigningKeys string `help:"Cluster signing keys for verifying every call."`
}

// read loads the signing keys into p, and returns the TLS configuration, or nil if TLS is off.
func (f ParticipantFiles) read(p *Participants) (config *tls.Config, err error) {
	if f.SigningKeys != "" {
		p.clusterKeys, err = signature.ReadClusterKeys(f.SigningKeys)
	}
	if err != nil || f.TLSCert == "" {
		return nil, err
	}
	pair, err := input.KeyPair(f.TLSCert, f.TLSKey)
	if err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*pair}}, nil
}

// verify checks a call's signature as a real service would. The URL's query is the service's name.
func (p *Participants) verify(r *http.Request, body []byte) error {
	if p.clusterKeys == nil {
		return nil
	}
	keys := p.serviceKeys.Of(p.clusterKeys, r.URL.RawQuery)
	if _, err := signature.Verify(r.Header, keys, body); err != nil {
		return err
	}
	return signature.VerifySubject(r.Header, keys,
		signature.Subject{Key: r.Header.Get("Idempotency-Key"), Action: r.Header.Get("Assent-Action")})
}
