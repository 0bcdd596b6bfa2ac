package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/node"
)

func tlsOf(c *config.Serve) (*node.Config, error) {
	node := &node.Config{Registry: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler)}
	return node, addTLS(node, c, newWatchedFiles(node.Registry, node.Logger))
}

// Certificates may have gone through any editor.
func TestCertificateForms(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Unix(1<<32, 0)}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	c := &config.Serve{Peer: "127.0.0.1:0", PeerCert: filepath.Join(dir, "cert"), PeerKey: filepath.Join(dir, "key"), PeerCA: filepath.Join(dir, "cert")}
	for _, saved := range []func(string) string{
		func(text string) string { return "\ufeff" + text },
		func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") },
		func(text string) string { return "    " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n    ") },
	} {
		for name, block := range map[string]*pem.Block{c.PeerCert: {Type: "CERTIFICATE", Bytes: cert}, c.PeerKey: {Type: "PRIVATE KEY", Bytes: secret}} {
			if err := os.WriteFile(name, []byte(saved(string(pem.EncodeToMemory(block)))), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := tlsOf(c); err != nil {
			t.Errorf("%q: %v", saved("…"), err)
		}
	}
	if err := os.WriteFile(c.PeerKey, pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: secret}), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := tlsOf(c); err == nil || !strings.Contains(err.Error(), "has a password") {
		t.Errorf("a key with a password: %v", err)
	}
}
