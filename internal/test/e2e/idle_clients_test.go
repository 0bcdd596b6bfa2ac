//go:build integration

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// Idle clients open more connections, on every port, than the process has file descriptors.
// The log must keep working, and active clients must still be served.
//
//tiers:deep
func TestIdleClientsCannotExhaustFileDescriptors(t *testing.T) {
	t.Parallel()
	binary, dir := build(t), t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	limited := filepath.Join(dir, "assent")
	if err := os.WriteFile(limited, fmt.Appendf(nil, "#!/bin/sh\nulimit -n 256 && exec '%s' \"$@\"\n", binary), 0o700); err != nil {
		t.Fatal(err)
	}
	peer, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	serve(ctx, t, binary, filepath.Join(dir, "data"), "--node", "n1").Kill() // with a new directory, n1 would listen for former peers
	proc := serve(ctx, t, limited, filepath.Join(dir, "data"), "--snapshot-bytes", "1MiB", "--node", "n1", "--peer", peer, "--cluster", "n1="+peer)
	participant := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		testkit.ServeAgreement(w, r)
	}))
	defer participant.Close()

	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	ask := func(method, path, body string) {
		t.Helper()
		r, err := http.NewRequestWithContext(ctx, method, proc.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/json")
		a, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(a.Body)
		_ = a.Body.Close()
		if a.StatusCode != http.StatusOK {
			t.Fatalf("%s %s: %d %.500s", method, path, a.StatusCode, text)
		}
	}
	ask(http.MethodPut, "/v1/services/s", fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}}`, participant.URL))
	for _, address := range []string{strings.TrimPrefix(proc.URL, "http://"), peer} {
		for range 300 {
			c, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", address)
			if err != nil {
				break // the listen backlog is full
			}
			defer func() { _ = c.Close() }()
		}
	}
	submission := `{"operations":[{"service":"s","payload":"` + strings.Repeat("x", 100_000) + `","locks":[{"key":"k"}]}]}`
	for range 50 { // five snapshots
		ask(http.MethodPost, "/v1/transactions", submission)
	}
	client.CloseIdleConnections()
	ask(http.MethodPost, "/v1/transactions", submission) // on a new connection
	if text, _ := os.ReadFile(proc.LogFile()); !strings.Contains(string(text), "ulimit -n") {
		t.Errorf("the log does not mention the file limit:\n%s", text)
	}
	if code := proc.Terminate(); code != 0 {
		t.Errorf("exit code %d", code)
	}
}
