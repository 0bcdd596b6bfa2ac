package heapfloor

import (
	"context"
	"runtime/debug"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestHeapFloorAdjustsGCPercentUnlessGOGCIsSet(t *testing.T) {
	for live, want := range map[uint64]int{0: 2300, 4 << 20: 2300, 8 << 20: 2300, 48 << 20: 300, 96 << 20: 100, 200 << 20: 100, 320 << 20: 80, 8 << 30: 40} {
		if got := gcPercent(Node, live); got != want {
			t.Errorf("%d MiB in use: %d %%, want %d", live>>20, got, want)
		}
	}
	current := func() int {
		p := debug.SetGCPercent(100)
		debug.SetGCPercent(p)
		return p
	}
	t.Setenv("GOGC", "")
	before := debug.SetGCPercent(100)
	t.Cleanup(func() { debug.SetGCPercent(before) })
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { Keep(ctx, Node); close(done) }()
	testkit.Await(t, "the GC percentage is set", func() bool { return current() != 100 })
	cancel()
	<-done
	if current() != 100 {
		t.Errorf("left at %d", current())
	}
	t.Setenv("GOGC", "50")
	Keep(t.Context(), Node) // returns at once, because the user's setting takes precedence
}
