package placement

import (
	"math/rand/v2"
	"reflect"
	"slices"
)

// observe lets shards elect leaders, and replicas catch up or fall behind.
func (w *world) observe(r *rand.Rand, all bool) {
	for i := range w.v.Shards {
		s := &w.v.Shards[i]
		if m := w.member(s.Leader); m == nil || !m.Up || !slices.Contains(s.Voters, s.Leader) || !w.alive(s) {
			s.Leader = ""
			var up []string
			for _, id := range s.Voters {
				if m := w.member(id); m != nil && m.Up {
					up = append(up, id)
				}
			}
			if 2*len(up) > len(s.Voters) {
				s.Leader = up[r.IntN(len(up))]
			}
		}
		s.CaughtUp = nil
		for _, id := range append(slices.Clone(s.Voters), s.Learners...) {
			if m := w.member(id); m != nil && m.Up && (all || id == s.Leader || r.IntN(3) > 0) {
				s.CaughtUp = append(s.CaughtUp, id)
			}
		}
		slices.Sort(s.CaughtUp)
	}
}

func shardOf(s Step) uint32 {
	switch s := s.(type) {
	case Place:
		return s.Shard
	case AddLearner:
		return s.Shard
	case Promote:
		return s.Shard
	case Demote:
		return s.Shard
	case Remove:
		return s.Shard
	case Transfer:
		return s.Shard
	}
	panic("a step of another type")
}

func cloneView(v View) View {
	v.Members = slices.Clone(v.Members)
	v.Shards = slices.Clone(v.Shards)
	for i := range v.Shards {
		s := &v.Shards[i]
		s.Voters, s.Learners, s.CaughtUp, s.Want = slices.Clone(s.Voters), slices.Clone(s.Learners), slices.Clone(s.CaughtUp), slices.Clone(s.Want)
	}
	return v
}

// round runs one round of steps in random order. Some of them fail.
func (w *world) round(r *rand.Rand, calm bool) (steps int) {
	w.t.Helper()
	w.observe(r, calm)
	before := cloneView(w.v)
	list := Next(w.v)
	if !reflect.DeepEqual(before, w.v) {
		w.t.Fatal("Next modified the view")
	}
	if again := Next(cloneView(w.v)); !reflect.DeepEqual(list, again) {
		w.t.Fatalf("Next returned %v and then %v for the same view", list, again)
	}
	seen := map[uint32]bool{}
	for _, s := range list {
		if seen[shardOf(s)] {
			w.t.Fatalf("two steps for shard %d: %v", shardOf(s), list)
		}
		seen[shardOf(s)] = true
	}
	r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	for _, s := range list {
		if !calm && r.IntN(10) == 0 {
			continue
		}
		if p, ok := s.(Promote); ok { // the voters may exceed the target by at most one
			sh := w.v.Shards[p.Shard]
			// One more voter is allowed if the leader must leave an overfull zone. The leader is then removed before
			// other voters, and may need the new voter as its successor.
			needsSuccessor := w.member(p.Member).Zone != "" && !slices.Contains(sh.Want, sh.Leader)
			if !slices.Contains(sh.Want, p.Member) || len(sh.Voters) > w.v.Replicas && !needsSuccessor {
				w.t.Fatalf("%v: unwanted promotion in %+v", s, sh)
			}
		}
		w.do(s)
		if sh := w.v.Shards[shardOf(s)]; len(sh.Want) > 1 && len(sh.Want)%2 == 0 && len(sh.Want) > len(before.Shards[shardOf(s)].wants()) {
			w.t.Fatalf("%v: grown to an even number", s)
		}
	}
	return len(list)
}

func (w *world) spreadOf(r *rand.Rand) (replicas, leaders int) {
	count, leads := map[string]int{}, map[string]int{}
	for _, s := range w.v.Shards {
		for _, id := range s.Voters {
			count[id]++
		}
		leads[s.Leader]++
	}
	low, high, few, most := 1<<30, 0, 1<<30, 0
	for _, m := range w.v.Members {
		if m.Up && !m.Draining && !m.Gone {
			low, high = min(low, count[m.ID]), max(high, count[m.ID])
			few, most = min(few, leads[m.ID]), max(most, leads[m.ID])
		}
	}
	return high - low, most - few
}
