//go:build integration

package cluster_test

import (
	"context"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// On every node, the response to a drain, its cancellation or a removal already shows the
// change.
func TestMemberChangeIsVisibleInResponse(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	told := func(ask func(context.Context) (wire.Cluster, error)) wire.Member {
		t.Helper()
		v, err := repeated(t, ask)
		i := slices.IndexFunc(v.Members, func(m wire.Member) bool { return m.Name == "n2" })
		if err != nil || i < 0 {
			t.Fatalf("view = %+v, %v; want it to list n2", v, err)
		}
		return v.Members[i]
	}
	for range 3 {
		for _, asked := range w.members {
			for _, draining := range []bool{true, false} {
				if m := told(func(ctx context.Context) (wire.Cluster, error) { return asked.DrainMember(ctx, "n2", draining) }); m.Draining != draining {
					t.Errorf("%s: the response to draining=%t shows %+v", asked.name, draining, m)
				}
			}
		}
	}
	// The node may leave before a removal can be canceled.
	if m := told(func(ctx context.Context) (wire.Cluster, error) { return w.members[0].RemoveMember(ctx, "n2") }); !m.Leaving {
		t.Errorf("member after the removal = %+v, want it leaving", m)
	}
}
