//go:build deep

package serveproc

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

func TestAnotherNodeAtTheAddressDoesNotMakeANodeReady(t *testing.T) {
	dir := t.TempDir()
	neverListens := filepath.Join(dir, "assent")
	testkit.NoError(t, os.WriteFile(neverListens, []byte("#!/bin/sh\nexec sleep 600\n"), 0o700))
	p := testkit.Value(New(neverListens, filepath.Join(dir, "data")))(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var probes atomic.Int32
	stranger := &httptest.Server{
		Listener: testkit.Value(net.Listen("tcp", p.http))(t),
		Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			if probes.Add(1) == 2 {
				cancel()
			}
		})},
	}
	stranger.Start()
	defer stranger.Close()
	defer p.Kill()
	if err := p.Start(ctx); !errors.Is(err, localserver.ErrPortTaken) {
		t.Errorf("with a stranger at its port, the node starts with %v", err)
	}
}
