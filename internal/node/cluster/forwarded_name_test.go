//go:build integration

package cluster_test

import (
	"context"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// These lookups complete a request that the leader of another shard executes, such as a registration or a settlement.
func TestSideLookupsDoNotNameTheirLeader(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	follower := w.other(w.leader(1))
	for name, lookUp := range map[string]func(context.Context) (any, error){
		"open": func(ctx context.Context) (any, error) { return follower.OpenAt(ctx, 1, []string{"bank"}) },
		"held": func(ctx context.Context) (any, error) { return follower.HeldAt(ctx, 1, driver.NewID().String()) },
		"wake": func(ctx context.Context) (any, error) { return follower.WakeAt(ctx, 1, "bank", false) },
	} {
		named, err := repeated(t, func(ctx context.Context) (string, error) {
			ctx, forwarding := wire.WithForwarding(ctx)
			_, err := lookUp(ctx)
			return forwarding.To(), err
		})
		if err != nil || named != "" {
			t.Errorf("%s: the response would name %q, %v", name, named, err)
		}
	}
}
