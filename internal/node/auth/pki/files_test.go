package pki

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/certtest"
)

func TestPoolWithSystemIsBuiltOnceForEachRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ca.pem")
	read := func(ca *certtest.Authority) *Bundle {
		t.Helper()
		if err := os.WriteFile(file, ca.Cert, 0o600); err != nil {
			t.Fatal(err)
		}
		b, err := ReadBundle(file)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	trusts := func(b *Bundle, ca *certtest.Authority) bool {
		_, err := ca.Issue("service", "127.0.0.1").TLS.Leaf.Verify(x509.VerifyOptions{Roots: b.WithSystem()})
		return err == nil
	}
	oldCA, newCA := certtest.NewAuthority("old"), certtest.NewAuthority("new")
	before := read(oldCA)
	if !trusts(before, oldCA) || trusts(before, newCA) {
		t.Error("the pool must trust the file's CA, and no other private CA")
	}
	if allocations := testing.AllocsPerRun(10, func() { before.WithSystem() }); allocations > 0 {
		t.Errorf("each further handshake makes %v allocations for the pool", allocations)
	}
	if after := read(newCA); !trusts(after, newCA) || trusts(after, oldCA) {
		t.Error("after the file is read again, the pool must trust only its new CA")
	}
}
