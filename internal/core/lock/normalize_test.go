package lock

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestModeCompatibilityAndJoinMatchTheMatrix(t *testing.T) {
	for a := range Mode(modes) {
		for b := range Mode(modes) {
			if Compatible(a, b) != together[a][b] {
				t.Errorf("Compatible(%s, %s) = %v", a, b, Compatible(a, b))
			}
			// Join returns the weakest mode that covers both. It is compatible with exactly
			// the modes that both are compatible with.
			j := Join(a, b)
			for c := range Mode(modes) {
				if together[j][c] && !(together[a][c] && together[b][c]) {
					t.Errorf("Join(%s, %s) = %s admits %s", a, b, j, c)
				}
				if covers(c, a) && covers(c, b) && !covers(c, j) {
					t.Errorf("Join(%s, %s) = %s, but the weaker %s covers both", a, b, j, c)
				}
			}
			if !covers(j, a) || !covers(j, b) {
				t.Errorf("Join(%s, %s) = %s", a, b, j)
			}
		}
	}
	if Join(S, IX) != SIX || Join(U, IX) != UIX || X.String() != "X" || Mode(modes).String() != "invalid" {
		t.Error("S + IX, names")
	}
}

// covers reports whether strong grants everything that weak does. The order is IS < IX < SIX <
// UIX < X, IS < S < UBefore < U < UIX, UBefore < SIX, C < X, and XGuessed < X.
func covers(strong, weak Mode) bool {
	above := [modes][]Mode{
		IS: {IX, S, SIX, X, UBefore, U, UIX}, IX: {SIX, X, UIX}, S: {SIX, X, UBefore, U, UIX}, SIX: {X, UIX},
		UBefore: {SIX, X, U, UIX}, U: {X, UIX}, UIX: {X}, C: {X}, XGuessed: {X},
	}
	return strong == weak || slices.Contains(above[weak], strong)
}

func ancestors(key string) (up []string) {
	for i, c := range key {
		if c == '/' {
			up = append(up, key[:i])
		}
	}
	return up
}

// fault describes how set fails to satisfy needs, or returns "".
func fault(set, needs []Need) string {
	at := map[string]Mode{}
	for i, n := range set {
		if i > 0 && set[i-1].Key >= n.Key {
			return "order at " + n.Key
		}
		at[n.Key] = n.Mode
	}
	for _, n := range set {
		for _, up := range ancestors(n.Key) {
			m, ok := at[up]
			announce := IX
			if n.Mode == S || n.Mode == IS {
				announce = IS
			}
			if !ok || !covers(m, announce) {
				return n.Key + " is not announced at " + up
			}
		}
	}
	for _, n := range needs {
		have, some := at[n.Key]
		for _, up := range ancestors(n.Key) {
			switch m, ok := at[up]; {
			case ok && m == X:
				have, some = X, true
			case ok && (m == S || m == SIX) && !some:
				have, some = S, true
			case ok && (m == S || m == SIX) && have == IX:
				have = SIX
			case ok && (m == S || m == SIX) && have == IS:
				have = S
			}
		}
		if !some || !covers(have, n.Mode) {
			return "no " + n.Mode.String() + " on " + n.Key
		}
	}
	return ""
}

func drawNeeds(t *rapid.T, label string, modes ...Mode) []Need {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Need {
		segments := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "a-b", "a.b", "b"}), 1, 4).Draw(t, "segments")
		return Need{Key: strings.Join(segments, "/"), Mode: rapid.SampledFrom(modes).Draw(t, "mode")}
	}), 0, 6).Draw(t, label)
}

func TestNormalizeIsSufficientAndMinimal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		needs := drawNeeds(t, "needs", IS, IX, S, SIX, X)
		given := slices.Clone(needs)
		set := Normalize(needs)
		if !slices.Equal(needs, given) {
			t.Fatalf("Normalize changed its argument")
		}
		if f := fault(set, needs); f != "" {
			t.Fatalf("Normalize(%v) = %v: %s", needs, set, f)
		}
		if again := Normalize(set); !slices.Equal(again, set) {
			t.Fatalf("normalized twice: %v, once: %v", again, set)
		}
		for i := range set {
			if fault(slices.Delete(slices.Clone(set), i, i+1), needs) == "" {
				t.Fatalf("Normalize(%v) = %v: %v could be left out", needs, set, set[i])
			}
			for m := range Mode(modes) {
				less := slices.Clone(set)
				less[i].Mode = m
				if m != set[i].Mode && covers(set[i].Mode, m) && fault(less, needs) == "" {
					t.Fatalf("Normalize(%v) = %v: %s would do for %v", needs, set, m, set[i])
				}
			}
		}
		slices.Reverse(needs)
		if other := Normalize(needs); !slices.Equal(other, set) {
			t.Fatalf("the order of the needs matters: %v, %v", other, set)
		}
	})
}

// This is the central property of hierarchical locking: two normalized sets are compatible exactly
// when their declared keys, each covering its whole subtree, do not conflict.
func TestSetsConflictExactlyWhenTheirKeysDo(t *testing.T) {
	under := func(a, b string) bool { return a == b || strings.HasPrefix(a, b+"/") }
	rapid.Check(t, func(t *rapid.T) {
		one, two := drawNeeds(t, "one", S, X), drawNeeds(t, "two", S, X)
		want := true
		for _, a := range one {
			for _, b := range two {
				if (a.Mode == X || b.Mode == X) && (under(a.Key, b.Key) || under(b.Key, a.Key)) {
					want = false
				}
			}
		}
		got := true
		for _, a := range Normalize(one) {
			for _, b := range Normalize(two) {
				if a.Key == b.Key && !Compatible(a.Mode, b.Mode) {
					got = false
				}
			}
		}
		if got != want {
			t.Fatalf("%v and %v: together %v, want %v; normalized %v and %v", one, two, got, want, Normalize(one), Normalize(two))
		}
	})
}

// An update lock is compatible with existing readers of its subtree but blocks new ones, even
// after its holder has write-locked some keys in that subtree.
func TestUpdateKeepsLaterReadersOut(t *testing.T) {
	under := func(a, b string) bool { return a == b || strings.HasPrefix(a, b+"/") }
	rapid.Check(t, func(t *rapid.T) {
		held, asked := drawNeeds(t, "held", S, U, X), drawNeeds(t, "requested", S, U, X)
		want := true
		for _, h := range held {
			for _, a := range asked {
				read := h.Mode == S && (a.Mode == S || a.Mode == U && under(h.Key, a.Key))
				if !read && (under(h.Key, a.Key) || under(a.Key, h.Key)) {
					want = false
				}
			}
		}
		table := NewTable()
		table.Claim(txnid.Floor(1), 1, Normalize(held))
		if got := table.Claim(txnid.Floor(2), 2, Normalize(asked)); got != want {
			t.Fatalf("%v beside %v: granted %v, want %v\n%s", asked, held, got, want, table)
		}
	})
}
