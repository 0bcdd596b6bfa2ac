package main

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/test/support/certtest"
)

func tlsOf(c *config.Serve) (*node.Config, error) {
	node := &node.Config{Registry: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler)}
	return node, addTLS(node, c, newWatchedFiles(node.Registry, node.Logger))
}

// Certificate files are accepted however an editor has saved them.
func TestCertificateFilesAreAcceptedInAnyEditorFormat(t *testing.T) {
	pair := certtest.NewAuthority("ca")
	dir := t.TempDir()
	c := &config.Serve{Peer: "127.0.0.1:0", PeerCert: filepath.Join(dir, "cert"), PeerKey: filepath.Join(dir, "key"), PeerCA: filepath.Join(dir, "cert")}
	for _, saved := range []func(string) string{
		func(text string) string { return "\ufeff" + text },
		func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") },
		func(text string) string { return "    " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n    ") },
	} {
		for name, text := range map[string][]byte{c.PeerCert: pair.Cert, c.PeerKey: pair.Key} {
			if err := os.WriteFile(name, []byte(saved(string(text))), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := tlsOf(c); err != nil {
			t.Errorf("%q: %v", saved("…"), err)
		}
	}
	if err := os.WriteFile(c.PeerKey, bytes.ReplaceAll(pair.Key, []byte("PRIVATE KEY"), []byte("ENCRYPTED PRIVATE KEY")), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := tlsOf(c); err == nil || !strings.Contains(err.Error(), "has a password") {
		t.Errorf("a key with a password: %v", err)
	}
}
