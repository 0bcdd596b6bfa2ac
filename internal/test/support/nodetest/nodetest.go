// Package nodetest runs nodes in the test's process. Unlike the public assenttest, it takes a node's whole configuration.
package nodetest

import (
	"cmp"
	"testing"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Start returns an open node, with the defaults of New.
func Start(t testing.TB, cfg node.Config) *node.Node {
	t.Helper()
	n := New(t, cfg)
	testkit.NoError(t, n.Open(t.Context()))
	return n
}

// New returns a node that is not open yet, so that a cluster's founders can open together. It is closed when the test ends.
// By default it is named n1, stores its data in a temporary directory, serves HTTP on a free loopback port, and panics
// if its log fails.
func New(t testing.TB, cfg node.Config) *node.Node {
	t.Helper()
	cfg.Name = cmp.Or(cfg.Name, "n1")
	cfg.HTTP = cmp.Or(cfg.HTTP, "127.0.0.1:0")
	if cfg.Data == "" {
		cfg.Data = t.TempDir()
	}
	if cfg.Log.OnFatal == nil {
		cfg.Log.OnFatal = func(err error) { panic(err) }
	}
	n, err := node.New(t.Context(), cfg)
	testkit.NoError(t, err)
	t.Cleanup(func() { testkit.NoError(t, n.Close()) })
	return n
}
