package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// zoned is like members, but the first letter of an id is its zone. The letter x stands for none.
func zoned(text, leaderZones string) []Member {
	list := members(text)
	for i := range list {
		if m := &list[i]; m.ID[0] != 'x' {
			m.Zone, m.Preferred = m.ID[:1], strings.Contains(leaderZones, m.ID[:1])
		}
	}
	return list
}

// settledShard returns a shard that has its desired voters, and is led by the first one named.
func settledShard(id uint32, text string) Shard {
	voters := slices.Sorted(slices.Values(ids(text)))
	return Shard{ID: id, Voters: voters, CaughtUp: voters, Want: voters, Leader: ids(text)[0]}
}

const noRegistry = 1 << 20

func TestNextFollowsZones(t *testing.T) {
	const safe = "a1 b1 c1"
	for _, c := range []struct{ what, members, leaderZones, shards, want string }{
		{"a new node relieves its own zone", "a1 a2 b1 c1", "", "b1 a1 c1, c1 a1 b1", "[{0 [a2 b1 c1]}]"},
		{"a crowded shard is corrected", "a1 a2 b1 c1", "", "a1 a2 b1", "[{0 [a1 b1 c1]}]"},
		{"a correction drops a voter that is down", "a1- a2 b1 c1", "", "b1 a1 a2", "[{0 [a2 b1 c1]}]"},
		{"a draining node gets no replica", "a1 a2 b1 c1~", "", "a1 a2 b1", "[]"},
		{"a drain moves no replica", "a1 a2 b1 c1~", "", safe, "[]"},
		{"a replacement is from the free zone", "a1 a2 b1 c1!- c2", "", safe, "[{0 [a1 b1 c2]}]"},
		{"a removal waits for a node of that zone", "a1 a2 b1 c1! c2-", "", safe, "[]"},
		{"the replacement of a dead voter does not wait", "a1 a2 b1 c1!- c2-", "", safe, "[{0 [a1 a2 b1]}]"},
		{"the last node of a zone can be removed", "a1 a2 b1 c1!", "", safe, "[{0 [a1 a2 b1]}]"},
		{"a surplus voter leaves a crowded zone", "a1 a2 b1 b2 c1", "", "a1 a2 b1 b2 c1", "[{0 [a1 b2 c1]}]"},
		{"a node without a zone gets no replica", "a1 b1 c1 x1", "", "a1 b1 c1, b1 a1 c1", "[]"},
		{"a node without a zone keeps its replica", "a1 a2 b1 x1", "", "a1 b1 x1", "[]"},
		{"an unknown zone beats a crowded one", "a1 a2 b1 c1!- x1", "", safe, "[{0 [a1 b1 x1]}]"},
		{"a preferred voter takes over", safe, "ab", "c1 a1 b1", "[{0 a1}]"},
		{"balancing leaves out other voters", safe, "a", safe + "," + safe + "," + safe, "[]"},
		{"another voter leads if none is up", "a1- b1 c1", "a", "c1 a1 b1", "[]"},
		{"another voter leads during a drain", "a1~ b1 c1", "a", safe, "[{0 b1}]"},
		{"the quorum moves to the leaders' zone", "a1 a2 b1 b2", "a", "a1 b1 b2", "[{0 [a1 a2 b2]}]"},
		{"safety ranks above that", "a1 a2 b1 c1", "a", safe, "[]"},
	} {
		v := View{Members: zoned(c.members, c.leaderZones), Replicas: 3, Registry: noRegistry}
		for i, text := range strings.Split(c.shards, ",") {
			v.Shards = append(v.Shards, settledShard(uint32(i), text))
		}
		if got := fmt.Sprint(Next(v)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.what, got, c.want)
		}
	}
}

// changeZone is a restart with another zone.
func (m *Member) changeZone(to string) { m.FormerZone, m.Zone = m.Zone, to }

func TestNodeThatMayHaveMoved(t *testing.T) {
	for _, c := range []struct{ what, members, to, shards, want string }{
		{"it gives a crowded shard a third zone", "a1 a2 b1 b2", "c", "a1 b1 b2", "[{0 [a1 a2 b2]}]"},
		{"it is corrected in the zone that it has joined", "a1 a2 b1 c1", "b", "c1 a2 b1", "[{0 [a1 b1 c1]}]"},
		{"a possible pair is not traded for a certain one", "a1 a2 b1 b2", "c", "a1 a2 b1", "[]"},
		{"a replacement avoids its former zone", "a1 a2 b1 c1!- c2", "d", "a2 b1 c1", "[{0 [a2 b1 c2]}]"},
	} {
		v := View{Members: zoned(c.members, ""), Replicas: 3, Registry: noRegistry}
		v.Members[1].changeZone(c.to)
		for i, text := range strings.Split(c.shards, ",") {
			v.Shards = append(v.Shards, settledShard(uint32(i), text))
		}
		if got := fmt.Sprint(Next(v)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.what, got, c.want)
		}
	}
}

func TestTwoReplacementsNeverCrowdAZoneInBetween(t *testing.T) {
	s := shard(0, "a1 a2 b1 c1 | b2 | a1 a2 b1 c1 | a1 | a2 b2 c1")
	v := View{Members: zoned("a1 a2 b1 b2 c1", ""), Shards: []Shard{s}, Replicas: 3}
	if got, want := Next(v), []Step{Transfer{0, "a2"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v, so that a1 can leave before b1", got, want)
	}
}

func TestObjectionNamesWhyATransferIsUndone(t *testing.T) {
	for _, c := range []struct {
		members, leaderZones, unfit string
		shards                      int
		want                        Objection
	}{
		{"a1 b1 c1", "", "", 1, NoObjection},
		{"a1 b1 c1", "", "", 3, Uneven},
		{"a1 b1 c1~", "", "", 1, Departing},
		{"a1 b1 c1", "", "c1", 1, Unfit},
		{"a1 b1 c1", "a", "", 1, NotPreferred},
		{"a1 b1 c1", "a", "a1", 1, NoObjection},
		{"a1 b1 c1", "c", "", 3, NoObjection},
	} {
		v := View{Members: zoned(c.members, c.leaderZones), Replicas: 3}
		for i := range c.shards {
			s := settledShard(uint32(i), "a1 b1 c1")
			s.Leader, s.Unfit = s.Voters[i], ids(c.unfit)
			v.Shards = append(v.Shards, s)
		}
		if got := ObjectionTo(v, 0, "c1"); got != c.want || v.Shards[0].Leader != "a1" {
			t.Errorf("%+v: got %d, and the view has the leader %s", c, got, v.Shards[0].Leader)
		}
	}
}

// fullestZone returns the highest number of voters that share a zone.
func fullestZone(voters []string) (most int) {
	count := map[byte]int{}
	for _, id := range voters {
		count[id[0]]++
		most = max(most, count[id[0]])
	}
	return most
}

// expectBestZones checks that no placement on the staying members has fewer voters in its fullest zone.
func (w *world) expectBestZones() {
	w.t.Helper()
	for _, s := range w.v.Shards {
		room := map[string]int{}
		total := 0
		for _, m := range w.v.Members {
			if !m.Gone && room[m.Zone] < fullestZone(s.Voters)-1 {
				room[m.Zone]++
				total++
			}
		}
		if total >= len(s.Voters) || !slices.Equal(s.Voters, s.Want) {
			w.t.Fatalf("shard %+v could be safer on %+v", s, w.v.Members)
		}
	}
}

// For every way to put 3 to 9 nodes into three zones, each shard survives the loss of any one zone. That holds whether
// the nodes have their zones from the start or get them later.
func TestEveryShardSurvivesAnyOfThreeZones(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 3))
	for sizes := range 7 * 7 * 7 {
		var names []string
		for zone, n := range []int{1 + sizes%7, 1 + sizes/7%7, 1 + sizes/49} {
			for i := range n {
				names = append(names, fmt.Sprintf("%c%d", 'a'+zone, i))
			}
		}
		if len(names) > 9 {
			continue
		}
		text := strings.Join(names, " ")
		for _, voters := range InitialVoters(zoned(text, ""), 12, 3) {
			if len(voters) != 3 || fullestZone(voters) != 1 {
				t.Fatalf("%s found a shard with %v", text, voters)
			}
		}
		w := &world{t: t, v: View{Members: members(text), Replicas: 3}}
		for i, voters := range InitialVoters(w.v.Members, 12, 3) {
			w.v.Shards = append(w.v.Shards, Shard{ID: uint32(i), Voters: voters})
		}
		w.settle(r)
		w.v.Members = zoned(text, "")
		w.settle(r)
		w.expectBestZones()
	}
}

// Nodes join, fail, drain and leave. Only a removal may make a shard less safe. Afterwards every shard is as safe as it
// can be, preferred members lead, and the members of a zone have equal shares.
func TestZonesHoldThroughChurn(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 4))
		zones, leaderZones := 2+r.IntN(3), []string{"", "a", "ab"}[r.IntN(3)]
		w := &world{t: t, v: View{Replicas: 3 + 2*r.IntN(2)}}
		join := func() {
			id := fmt.Sprintf("%c%02d", 'a'+r.IntN(zones), len(w.v.Members))
			w.v.Members = append(w.v.Members, zoned(id, leaderZones)...)
			slices.SortFunc(w.v.Members, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
		}
		for range w.v.Replicas + r.IntN(3) {
			join()
		}
		for i, voters := range InitialVoters(w.v.Members, 1+r.IntN(12), w.v.Replicas) {
			w.v.Shards = append(w.v.Shards, Shard{ID: uint32(i), Voters: voters, Want: voters})
		}
		w.expectBestZones()
		for range 25 {
			w.disturb(r, join)
			for range r.IntN(8) {
				w.safeRound(r)
			}
		}
		for i := range w.v.Members {
			w.v.Members[i].Up, w.v.Members[i].Draining = true, false
		}
		for rounds := 0; w.round(r, true) > 0; rounds++ {
			if rounds > 200 {
				t.Fatalf("seed %d: never settles: %v", seed, Next(w.v))
			}
		}
		w.expectBestZones()
		w.expectPreferredLeadersAndEqualShares()
	}
}

func (w *world) disturb(r *rand.Rand, join func()) {
	staying := slices.DeleteFunc(slices.Clone(w.v.Members), func(m Member) bool { return m.Gone })
	switch m := &w.v.Members[r.IntN(len(w.v.Members))]; r.IntN(5) {
	case 0:
		if len(staying) < 9 {
			join()
		}
	case 1, 2:
		for i := range w.v.Members {
			w.v.Members[i].Up = true
		}
		m.Up = r.IntN(2) == 0
	case 3:
		m.Draining = !m.Draining
	case 4:
		m.Gone = m.Gone || len(staying) > w.v.Replicas
	}
}

func (w *world) safeRound(r *rand.Rand) {
	w.t.Helper()
	before := cloneView(w.v)
	w.round(r, false)
	for i, s := range w.v.Shards {
		was := before.Shards[i].Want
		removal := slices.ContainsFunc(was, func(id string) bool { return w.member(id).Gone })
		if !removal && fullestZone(s.Want) > fullestZone(was) {
			w.t.Fatalf("shard %d moves from %v to %v", i, was, s.Want)
		}
	}
}

func (w *world) expectPreferredLeadersAndEqualShares() {
	w.t.Helper()
	replicas := map[string]int{}
	preferred := slices.ContainsFunc(w.v.Members, func(m Member) bool { return m.Preferred && !m.Gone })
	for _, s := range w.v.Shards {
		if w.member(s.Leader).Preferred != preferred {
			w.t.Fatalf("shard %+v has the wrong leader among %+v", s, w.v.Members)
		}
		for _, id := range s.Voters {
			replicas[id]++
		}
	}
	for _, a := range w.v.Members {
		for _, b := range w.v.Members {
			if a.Zone == b.Zone && !b.Gone && replicas[a.ID] > replicas[b.ID]+1 {
				w.t.Fatalf("%s and %s have unequal shares: %v", a.ID, b.ID, replicas)
			}
		}
	}
}
