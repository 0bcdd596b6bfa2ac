package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func ids(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Fields(text)
}

// members parses "a b- c~ d!": b is down, c is draining and d is removed. Marks can be
// combined, as in "d!-".
func members(text string) (list []Member) {
	for _, w := range strings.Fields(text) {
		id := strings.TrimRight(w, "-~!")
		list = append(list, Member{ID: id, Up: !strings.Contains(w, "-"), Draining: strings.Contains(w, "~"), Gone: strings.Contains(w, "!")})
	}
	return list
}

// shard parses "voters | learners | caught up | leader | want".
func shard(id uint32, text string) Shard {
	f := strings.Split(text, "|")
	for i := range f {
		f[i] = strings.TrimSpace(f[i])
	}
	return Shard{ID: id, Voters: ids(f[0]), Learners: ids(f[1]), CaughtUp: ids(f[2]), Leader: f[3], Want: ids(f[4])}
}

func TestNextChoosesPlacementStepsDeterministically(t *testing.T) {
	for _, c := range []struct {
		what, members, shard, want string
	}{
		{"nothing recorded", "a b c", "a b c | | a b c | a | ", "[placement.Place{0 [a b c]}]"},
		{"settled", "a b c", "a b c | | a b c | a | a b c", "[]"},
		{"one node", "a", "a | | a | a | a", "[]"},
		{"two nodes: one voter and one learner", "a b", "a | | a | a | a", "[placement.AddLearner{0 b}]"},
		{"two, settled", "a b", "a | b | a b | a | a", "[]"},
		{"three: all vote", "a b c", "a | b | a b | a | a", "[placement.Place{0 [a b c]}]"},
		{"the existing learner is promoted first", "a b c", "a | b | a b | a | a b c", "[placement.Promote{0 b}]"},
		{"a lagging learner does not delay the next", "a b c", "a | b | a | a | a b c", "[placement.AddLearner{0 c}]"},
		{"both learners lag", "a b c", "a | b c | a | a | a b c", "[]"},
		{"a voter that is down is kept", "a b c-", "a b c | | a b | a | a b c", "[]"},
		{"a removed voter is replaced", "a b c!- d", "a b c | d | a b d | a | a b c", "[placement.Place{0 [a b d]}]"},
		{"the replacement is promoted first", "a b c!- d", "a b c | d | a b d | a | a b d", "[placement.Promote{0 d}]"},
		{"the old voter is removed afterwards", "a b c!- d", "a b c d | | a b d | a | a b d", "[placement.Remove{0 c}]"},
		{"a removed voter has no replacement", "a b c!-", "a b c | | a b | a | a b c", "[placement.Place{0 [a b]}]"},
		{"two are left of three: both keep voting", "a b", "a b | | a b | a | a b", "[]"},
		{"a removal keeps the quorum", "a b c!- d-", "a b c d | | a b | a | a b d", "[placement.Remove{0 c}]"},
		{"no removal that would lose the quorum", "a b- c! d-", "a b c d | | a c | c | a b d", "[placement.Transfer{0 a}]"},
		{"the leader is removed last", "a! b c d", "a b c d | | a b c d | a | b c d", "[placement.Transfer{0 b}]"},
		{"a draining leader steps down", "a~ b c", "a b c | | a b c | a | a b c", "[placement.Transfer{0 b}]"},
		{"no transfer to a lagging voter", "a~ b c", "a b c | | a c | a | a b c", "[placement.Transfer{0 c}]"},
		{"no transfer to a voter that is down", "a~ b- c-", "a b c | | a b c | a | a b c", "[]"},
		{"a draining member becomes only a learner", "a b~", "a | | a | a | a", "[placement.AddLearner{0 b}]"},
		{"a learner that was removed", "a b c", "a b c | x | a b c | a | a b c", "[placement.Remove{0 x}]"},
		{"no growth to two voters while the third is down", "a b c-", "a | b | a b | a | a", "[]"},
		{"no growth to two voters while the third drains", "a b c~", "a | b c | a b c | a | a", "[]"},
		{"the target changes midway: demote before promoting", "a b c d e", "a b c d | e | a b c d e | a | a b e", "[placement.Demote{0 c}]"},
		{"surplus voters stay learners of the registry", "a b c d e", "a b c d e | | a b c d e | a | a b c", "[placement.Demote{0 d}]"},
		{"a removed voter does not stay a learner", "a b c d! e", "a b c d e | | a b c d e | a | a b c", "[placement.Remove{0 d}]"},
		{"a member that is down does not delay registry learners", "a b c- d", "a b | | a b | a | a b c", "[placement.AddLearner{0 d}]"},
		{"no leader: wait", "a b c", "a b | c | a b c | | a b c", "[]"},
		{"the last voter stays even if removed", "a!", "a | | a | a | a", "[]"},
	} {
		v := View{Members: members(c.members), Shards: []Shard{shard(0, c.shard)}, Replicas: 3}
		got := []string{}
		for _, s := range Next(v) {
			got = append(got, fmt.Sprintf("%T%v", s, s))
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: %v, not %s", c.what, got, c.want)
		}
		if again := Next(v); fmt.Sprint(again) != fmt.Sprint(Next(v)) {
			t.Errorf("%s: Next is not deterministic", c.what)
		}
	}
}

// world is a simulated cluster that executes placement steps.
type world struct {
	t     *testing.T
	v     View
	moves int // voters added
}

func (w *world) member(id string) *Member {
	for i := range w.v.Members {
		if w.v.Members[i].ID == id {
			return &w.v.Members[i]
		}
	}
	return nil
}

func (w *world) alive(s *Shard) bool {
	up := 0
	for _, id := range s.Voters {
		if m := w.member(id); m != nil && m.Up {
			up++
		}
	}
	return 2*up > len(s.Voters)
}

func (w *world) do(step Step) {
	var at uint32
	switch s := step.(type) {
	case Place:
		at = s.Shard
	case AddLearner:
		at = s.Shard
	case Promote:
		at = s.Shard
	case Demote:
		at = s.Shard
	case Remove:
		at = s.Shard
	case Transfer:
		at = s.Shard
	}
	s := &w.v.Shards[at]
	before := w.alive(s)
	put := func(list *[]string, id string) {
		*list = append(*list, id)
		slices.Sort(*list)
	}
	drop := func(list *[]string, id string) { *list = without(*list, []string{id}) }
	switch step := step.(type) {
	case Place:
		s.Want = step.Voters
	case AddLearner:
		put(&s.Learners, step.Member)
	case Promote:
		if !slices.Contains(s.CaughtUp, step.Member) {
			w.t.Fatalf("%v: not caught up", step)
		}
		drop(&s.Learners, step.Member)
		put(&s.Voters, step.Member)
		w.moves++
	case Demote:
		if s.Leader == step.Member {
			w.t.Fatalf("%v: the member is the leader", step)
		}
		drop(&s.Voters, step.Member)
		put(&s.Learners, step.Member)
	case Remove:
		if s.Leader == step.Member {
			w.t.Fatalf("%v: the member is the leader", step)
		}
		drop(&s.Learners, step.Member)
		drop(&s.Voters, step.Member)
		drop(&s.CaughtUp, step.Member)
	case Transfer:
		if !slices.Contains(s.Voters, step.To) || !w.member(step.To).Up || !slices.Contains(s.CaughtUp, step.To) {
			w.t.Fatalf("%v: the target cannot lead", step)
		}
		s.Leader = step.To
	}
	if before && !w.alive(s) {
		w.t.Fatalf("%T%v: the shard has lost its majority: %+v", step, step, *s)
	}
}

// settle runs rounds until no steps remain.
func (w *world) settle(r *rand.Rand) {
	w.t.Helper()
	for range 200 {
		w.observe(r, false)
		steps := Next(w.v)
		r.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
		for _, s := range steps {
			if r.IntN(10) > 0 { // some fail
				w.do(s)
			}
		}
		for i := range w.v.Shards { // no steps may remain after the replicas catch up
			w.v.Shards[i].CaughtUp = append(slices.Clone(w.v.Shards[i].Voters), w.v.Shards[i].Learners...)
		}
		if len(Next(w.v)) == 0 {
			return
		}
	}
	w.t.Fatalf("never settled: %v", Next(w.v))
}

func (w *world) balanced() {
	w.t.Helper()
	replicas, leads := map[string]int{}, map[string]int{}
	for _, s := range w.v.Shards {
		if len(s.Voters) != 3 {
			w.t.Fatalf("shard = %+v, want three voters", s)
		}
		for _, id := range s.Voters {
			replicas[id]++
		}
		leads[s.Leader]++
	}
	low, high, most := 1<<30, 0, 0
	for _, m := range w.v.Members {
		if m.Gone && replicas[m.ID] > 0 || (m.Draining || !m.Up) && leads[m.ID] > 0 {
			w.t.Fatalf("%+v has %d replicas and leads %d", m, replicas[m.ID], leads[m.ID])
		}
		if m.Up && !m.Draining && !m.Gone {
			low, high = min(low, replicas[m.ID]), max(high, replicas[m.ID])
			most = max(most, leads[m.ID])
		}
	}
	if high-low > 1 {
		w.t.Errorf("members have between %d and %d replicas", low, high)
	}
	if most > 3*high/3 || most > 2*len(w.v.Shards)/len(w.v.Members)+2 {
		w.t.Errorf("one member leads %d shards", most)
	}
}
