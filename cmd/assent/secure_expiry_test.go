package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/auth/pki"
)

// "6m" may be meant as six months, and a certificate never outlives its CA.
func TestSecurePrintsTheExpiry(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "secure")
	for _, c := range []struct{ args, file, remaining string }{
		{"init --nodes n1=127.0.0.1", "n1/api.pem", "(730 days"},
		{"cert --client shop --valid-for 60m", "clients/shop.pem", "(60 minutes"},
		{"cert --node n1 --valid-for 36h", "n1/api.pem", "(36 hours"},
		{"cert --service bank=127.0.0.1 --valid-for 200000h", "services/bank.pem", "(365"},
	} {
		code, out, errText := assent(t, "", append(strings.Fields("secure "+c.args), dir)...)
		issued, err := pki.ReadBundle(filepath.Join(dir, c.file))
		if code != exitOK || err != nil {
			t.Fatalf("%s: exit %d, %v: %s", c.args, code, err, errText)
		}
		if want := issued.Certificates[0].NotAfter.UTC().Format(expiryLayout) + " " + c.remaining; !strings.Contains(out, want) {
			t.Errorf("%s: the output lacks %q:\n%s", c.args, want, out)
		}
	}
}
