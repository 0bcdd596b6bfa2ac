package txn

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Two lock sets conflict in some shard exactly if they would conflict in a single lock table.
func TestSplitLocksKeepsExactlyTheConflicts(t *testing.T) {
	sets := rapid.Map(rapid.SliceOfN(rapid.Custom(func(t *rapid.T) lock.Need {
		segments := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "a-b", "b"}), 0, 3).Draw(t, "segments")
		mode := rapid.SampledFrom([]lock.Mode{lock.S, lock.U, lock.X, lock.C}).Draw(t, "mode")
		return lock.Need{Key: strings.Join(append([]string{"s"}, segments...), "/"), Mode: mode}
	}), 1, 3), lock.Normalize)
	conflict := func(held, requested []lock.Need) bool {
		table := lock.NewTable()
		table.Extend(txnid.ID{1}, 1, held)
		return !table.Extend(txnid.ID{2}, 2, requested)
	}
	rapid.Check(t, func(t *rapid.T) {
		rule := Partitioning{Count: rapid.Uint32Range(0, 7).Draw(t, "count"), Depth: rapid.Uint32Range(0, MaxPartitionDepth).Draw(t, "depth")}
		shards := rapid.Uint32Range(1, 6).Draw(t, "shards")
		split := func(set []lock.Need) []LockPart {
			return SplitLocks(set, func(string) Partitioning { return rule }, shards)
		}
		held, requested := sets.Draw(t, "held"), sets.Draw(t, "requested")
		got := false
		for _, h := range split(held) {
			if !slices.Equal(h.Needs, lock.Normalize(h.Needs)) {
				t.Fatalf("the part of shard %d is not normalized: %v", h.Shard, h.Needs)
			}
			for _, r := range split(requested) {
				got = got || h.Shard == r.Shard && conflict(h.Needs, r.Needs)
			}
		}
		if want := conflict(held, requested); got != want {
			t.Fatalf("conflict = %t, want %t: %v and %v", got, want, split(held), split(requested))
		}
	})
}

func TestRowsOfOneTableAreSpreadEvenly(t *testing.T) {
	const shards, rows = 6, 6000
	for _, format := range []string{"%d", "%d000", "user-%d/cards", "019aa1b2-c3d4-7e5f-8a6b-%012x"} {
		claims := make([]int, shards)
		for i := range rows {
			set := lock.Normalize([]lock.Need{{Key: "bank/account/" + fmt.Sprintf(format, i), Mode: lock.X}})
			for _, p := range SplitLocks(set, func(string) Partitioning { return Partitioning{Count: shards, Depth: 2} }, shards) {
				claims[p.Shard]++
			}
		}
		if slices.Max(claims) > rows/shards*13/10 {
			t.Errorf("rows like %s: claims by shard are %v, want at most 1.3 times the share", format, claims)
		}
	}
}

func withDepth(v *Service, depth uint32) *Service {
	v.Partitions, v.PartitionDepth = 3, depth
	return v
}

func TestOmittedPartitionDepthIsKept(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelPartitionDepth))
	for i, step := range []struct {
		put        *Service
		depth      uint32
		generation uint64
	}{
		{withDepth(mailer("a"), 0), 1, 1},
		{withDepth(mailer("b"), 1), 1, 1},
		{withDepth(mailer("a"), 2), 2, 2},
		{withDepth(mailer("b"), 0), 2, 2},
		{omittingPartitions(mailer("c")), 2, 2},
		{withDepth(mailer("a"), 1), 1, 3},
	} {
		withEntry(t, s, putOf(step.put))
		restored, err := s.Capture().State()
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range []*Service{s.Service("mail"), restored.Service("mail")} {
			if v.Partitioning().Depth != step.depth || v.Generation != step.generation || !v.Renews(step.put, Level) {
				t.Fatalf("step %d: got %+v in generation %d, want the depth %d in generation %d, and a renewal",
					i, v.Partitioning(), v.Generation, step.depth, step.generation)
			}
		}
	}
}

// Another shard may hold a key under the old rule.
func TestPartitionDepthCannotChangeWithSeveralShards(t *testing.T) {
	s := withEntry(t, New(0, 3), AppendLevel(nil, LevelPartitionDepth), putOf(withDepth(mailer("a"), 0)))
	put := withDepth(mailer("a"), 2)
	v := withEntry(t, s, putOf(put)).Service("mail")
	if changes := v.GenerationChanges(put, Level); v.Partitioning().Depth != 1 || !slices.Equal(changes, []string{"lock_partition_depth"}) {
		t.Errorf("got %+v and the changes %q, want the old rule", v.Partitioning(), changes)
	}
}

func TestPartitionDepthNeedsItsLevel(t *testing.T) {
	if got := CommandLevel(putOf(withDepth(mailer("a"), 2))); got != LevelPartitionDepth {
		t.Errorf("a registration with a depth needs level %d, want %d", got, LevelPartitionDepth)
	}
	if got := CommandLevel(putOf(withDepth(mailer("a"), 0))); got >= LevelPartitionDepth {
		t.Errorf("a registration without a depth needs level %d, want less than %d", got, LevelPartitionDepth)
	}
}
