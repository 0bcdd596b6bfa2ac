package cluster_test

import (
	"context"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/wire"
)

// TestTreatmentIsTold: the answer to a drain, to what takes it back, and to a removal shows what was
// asked for, whichever node is asked.
func TestTreatmentIsTold(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	told := func(ask func(context.Context) (wire.Cluster, error)) wire.Member {
		t.Helper()
		v, err := repeated(t, ask)
		i := slices.IndexFunc(v.Members, func(m wire.Member) bool { return m.Name == "n2" })
		if err != nil || i < 0 {
			t.Fatalf("%+v, %v", v, err)
		}
		return v.Members[i]
	}
	for range 3 {
		for _, asked := range w.members {
			for _, draining := range []bool{true, false} {
				if m := told(func(ctx context.Context) (wire.Cluster, error) { return asked.DrainMember(ctx, "n2", draining) }); m.Draining != draining {
					t.Errorf("%s was asked for draining=%t, and shows %+v", asked.name, draining, m)
				}
			}
		}
	}
	// It may have left before a removal is taken back.
	if m := told(func(ctx context.Context) (wire.Cluster, error) { return w.members[0].RemoveMember(ctx, "n2") }); m.State != "leaving" {
		t.Errorf("a removal was asked for, and %+v is shown", m)
	}
}
