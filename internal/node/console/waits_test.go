//go:build integration

package console

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// lockOf reads holders and waiters like "a:S b:S < c:X".
func lockOf(text string) wire.Lock {
	var l wire.Lock
	list := &l.Holders
	for word := range strings.FieldsSeq(text) {
		if id, mode, ok := strings.Cut(word, ":"); ok {
			*list = append(*list, wire.LockHolder{Transaction: id, Mode: mode})
		} else {
			list = &l.Waiters
		}
	}
	return l
}

func outline(list []*waiter) (text string) {
	for _, w := range list {
		if text += w.ID; len(w.children) > 0 {
			text += "(" + outline(w.children) + ")"
		}
	}
	return text
}

func TestLockWaitsAreArrangedAsTrees(t *testing.T) {
	for text, want := range map[string]string{
		"a:X < b:X c:X, c:X < d:S":        "a(c(d)b)",
		"a:X < b:X, c:X < d:X e:X":        "c(de)a(b)",
		"a:S < b:X c:S":                   "a(b(c))", // a reader waits for the writer ahead, not for the reader
		"a:IS b:IX < c:S":                 "b(c)",    // not every holder is in the way
		"a:S b:S < a:X":                   "b(a)",    // an upgrade
		"a:X < c:X, a:X < b:X, b:X < a:X": "a(cb)",   // a cycle
	} {
		var locks []wire.Lock
		for part := range strings.SplitSeq(text, ",") {
			locks = append(locks, lockOf(part))
		}
		if got := outline(forestOf(locks).roots); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

// For any wait-for graph, each transaction is drawn or counted exactly once, the drawing stays
// small, and boxes do not overlap.
func TestAnyWaitGraphIsDrawnWithoutOverlap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		locks := make([]wire.Lock, rapid.IntRange(1, 300).Draw(t, "waiters"))
		for i := range locks {
			locks[i] = lockOf(fmt.Sprintf("%d:X < %d:X", rapid.IntRange(0, len(locks)+3).Draw(t, "holder"), i))
		}
		f := forestOf(locks)
		shown, counted := min(len(f.roots), maxRoots), 0
		for _, w := range f.roots[shown:] {
			counted += 1 + w.Behind
		}
		trees := new(pageRequest).prune(f.roots[:shown], maxChildren)
		g := graphOf(trees)
		for ; len(trees) > 0; trees = append(trees[1:], trees[0].Children...) {
			counted += 1 + trees[0].More
		}
		if counted != len(f.byID) || len(g.Boxes) > 2*maxShown {
			t.Fatalf("%d of %d are counted, in %d boxes", counted, len(f.byID), len(g.Boxes))
		}
		for i, a := range g.Boxes {
			for _, b := range g.Boxes[:i] {
				if a.X == b.X && max(a.Y-b.Y, b.Y-a.Y) < boxHeight {
					t.Fatalf("%v overlaps %v", a, b)
				}
			}
		}
	})
}
