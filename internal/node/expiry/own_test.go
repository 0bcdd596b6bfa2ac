package expiry

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestOwnChainIsJudgedByItsBestSigningPath(t *testing.T) {
	root, now := certtest.NewAuthority("root"), time.Now().Truncate(time.Second)
	template := func(left time.Duration) *x509.Certificate {
		return &x509.Certificate{
			Subject: pkix.Name{CommonName: "intermediate"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
			NotBefore: now.Add(-900 * day), NotAfter: now.Add(left),
		}
	}
	issuer := certtest.Authority{Pair: root.Sign(*template(900 * day))}
	reissued := func(left time.Duration) []byte {
		return testkit.Must(x509.CreateCertificate(rand.Reader, template(left), root.TLS.Leaf, issuer.TLS.Leaf.PublicKey, root.TLS.PrivateKey))
	}
	const leafLeft, endingLeft = 20 * time.Hour, 30 * time.Hour
	valid, ending, expired := issuer.TLS.Leaf.Raw, reissued(endingLeft), reissued(-day)
	for name, c := range map[string]struct {
		chain [][]byte
		left  time.Duration
	}{
		"only a leaf":                  {nil, leafLeft},
		"with its root":                {[][]byte{valid, root.TLS.Leaf.Raw}, leafLeft},
		"an expired, unrelated CA":     {[][]byte{valid, root.Sign(*template(-day)).TLS.Leaf.Raw}, leafLeft},
		"a renewed intermediate":       {[][]byte{expired, ending, valid}, leafLeft},
		"an expired intermediate":      {[][]byte{expired}, -day},
		"a due one outlives its leaf":  {[][]byte{ending}, endingLeft},
		"a due one and an expired one": {[][]byte{expired, ending}, endingLeft},
	} {
		cert := issuer.Sign(x509.Certificate{NotBefore: now, NotAfter: now.Add(leafLeft)}).TLS
		cert.Certificate = append(cert.Certificate, c.chain...)
		for kind, roots := range map[string]*x509.CertPool{"known": root.Pool(), "unknown": x509.NewCertPool()} {
			if got := OfOwn(&cert, roots).Expires.Sub(now); got != c.left {
				t.Errorf("%s, %s root: expires in %v, want %v", name, kind, got, c.left)
			}
		}
	}
}
