package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/pki"
)

// verifyPeerCert returns an error if other nodes will reject cert when they dial the advertised address, or when this
// node dials them. They would notice only at their next connection, possibly after every node has been renewed.
func verifyPeerCert(cert *tls.Certificate, cas *x509.CertPool, advertised string) error {
	rejected := func(problem, hint string) error {
		return fmt.Errorf("the certificate %s, so other nodes will reject it: %s", problem, hint)
	}
	if time.Now().Before(cert.Leaf.NotBefore) {
		return rejected("is not valid yet", "check the clocks of this node and of the certificate's issuer")
	}
	// Verify accepts any one of the usages that it is given, so each needs its own call.
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		_, err := pki.Verify(cert, cas, usage)
		switch invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err); {
		case err == nil, isInvalid && invalid.Reason == x509.Expired: // expiry has its own finding
		case isInvalid && invalid.Reason == x509.IncompatibleUsage:
			return rejected("lacks an extended key usage", "issue it for both serverAuth and clientAuth")
		case errors.As(err, new(x509.UnknownAuthorityError)):
			return rejected("is not signed by a CA in --peer-ca", "renew it from the directory that contains the cluster's CAs")
		default:
			return rejected("is invalid", err.Error())
		}
	}
	if host, _, err := net.SplitHostPort(advertised); err == nil && cert.Leaf.VerifyHostname(host) != nil {
		return rejected("does not name this node's host "+host, "issue it for that host, or correct --advertise-peer")
	}
	return nil
}
