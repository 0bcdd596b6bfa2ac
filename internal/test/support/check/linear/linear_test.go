//go:build deep

package linear

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// asked parses a list of requests. "begin 0-3 open" was invoked at time 0 and returned at 3;
// "commit 5 nothing" never returned.
func asked(t *testing.T, text string) []inquiry {
	t.Helper()
	var all []inquiry
	for part := range strings.SplitSeq(text, ";") {
		words := strings.Fields(part)
		var call, reply int64
		if n, _ := fmt.Sscanf(words[1], "%d-%d", &call, &reply); n == 1 {
			reply = never
		}
		q := slices.IndexFunc([]Question{Begin, Submit, Look, Rollback, Commit}, func(q Question) bool { return q.String() == words[0] })
		o := slices.IndexFunc([]Outcome{Nothing, NotFound, Open, Committed, Aborted}, func(o Outcome) bool { return o.String() == strings.Join(words[2:], " ") })
		if q < 0 || o < 0 || (reply == never) != (Outcome(o) == Nothing) {
			t.Fatalf("cannot parse %q", part)
		}
		all = append(all, inquiry{"T", Question(q), Outcome(o), call, reply})
	}
	return all
}

func TestStatusHistoryLinearizability(t *testing.T) {
	for text, ok := range map[string]bool{
		"begin 0-1 open; look 2-3 open; commit 4-5 committed; look 6-7 committed":    true,
		"begin 0-1 open; look 2-3 aborted; commit 4-5 aborted; rollback 6-7 aborted": true,  // a timeout
		"begin 0-1 open; commit 2-9 committed; rollback 3-8 committed":               true,  // the rollback lost the race
		"begin 0-1 open; commit 2-9 aborted; rollback 3-8 aborted":                   true,  // the rollback won the race
		"begin 0-1 open; commit 2-9 committed; look 3-4 committed; look 5-6 open":    false, // open again after the commit
		"begin 0-1 open; commit 2-9 committed; look 3-4 open; look 5-6 committed":    true,
		"begin 0-1 open; commit 2-3 committed; look 4-5 aborted":                     false,
		"begin 0-1 open; commit 2-3 aborted; look 4-5 committed":                     false,
		"begin 0-1 open; commit 2-9 committed; rollback 3-8 aborted":                 false, // both won
		"begin 0-1 open; rollback 2-3 aborted; look 4-5 open":                        false, // the abort was reported prematurely
		"begin 0-1 open; rollback 2-9 aborted; look 4-5 open; look 6-7 aborted":      true,
		"begin 0-1 open; rollback 2-9 aborted; look 4-5 aborted; look 6-7 open":      false,
		"begin 0-1 open; look 2-3 committed":                                         false, // no commit was requested
		"begin 0-1 open; commit 2 nothing; look 3-4 open; look 5-6 committed":        true,
		"begin 0-1 open; look 3-4 committed; commit 5 nothing":                       false, // committed before the request
		"begin 0 nothing; look 3-4 not found; look 5-6 open; look 7-8 open":          true,  // the begin was delayed
		"begin 0-1 open; look 2-3 not found":                                         false, // forgotten
		"look 0-1 not found; begin 2-3 open":                                         true,
		"rollback 0-1 aborted; begin 2-3 aborted":                                    true,
		"rollback 0-1 aborted; begin 2-3 open":                                       false, // the rollback promised that it would never begin
		"rollback 0-1 aborted; look 2-3 not found":                                   false,
		"look 0-1 aborted; begin 2-3 aborted":                                        false, // nothing aborted it
		"begin 0 nothing; rollback 1 nothing; begin 2-3 aborted":                     true,
		"submit 0-1 committed; submit 2-3 committed; rollback 4-5 committed":         true,
		"submit 0-1 open; look 2-3 committed; submit 4-5 committed":                  true,
		"submit 0-9 committed; look 1-2 committed; look 3-4 aborted":                 false,
		"submit 0 nothing; rollback 1-2 aborted; submit 3-4 aborted":                 true,
		"submit 0 nothing; rollback 1-2 aborted; submit 3-4 committed":               false,
		"commit 0-1 not found; begin 2-3 open; commit 4-5 committed":                 true,
		"submit 0-9 aborted; look 1-2 open; look 3-4 open; rollback 5-8 aborted":     true,
		"begin 0-1 open; commit 2-9 not found":                                       false,
		"commit 0-9 not found; begin 1-2 open; look 3-4 committed":                   false, // the only commit was rejected
		"begin 0-1 open; commit 2-3 not found":                                       false,
	} {
		if problems := checkStatus(asked(t, text)); (len(problems) == 0) != ok {
			t.Errorf("%s: wrong verdict; problems = %v", text, problems)
		}
	}
}

// lockings parses the history of one key. In "A S 0-2", A requested mode S at time 0 and was
// granted it at 2. In "A end 3-4 committed", A committed.
func lockings(t *testing.T, text string) *Locks {
	t.Helper()
	modes := map[string]Mode{"S": Shared, "U": Update, "X": Exclusive}
	type moment struct {
		at int
		do func()
	}
	var moments []moment
	l := &Locks{}
	for part := range strings.SplitSeq(text, ";") {
		words := strings.Fields(part)
		call, reply := 0, -1
		if n, err := fmt.Sscanf(words[2], "%d-%d", &call, &reply); n == 0 {
			t.Fatalf("%q: %v", part, err)
		}
		var granted func()
		moments = append(moments, moment{call, func() {
			if words[1] == "end" {
				l.End(words[0])
				return
			}
			granted = l.Acquire(words[0], "k", modes[words[1]])
		}})
		if reply < 0 {
			continue
		}
		moments = append(moments, moment{reply, func() {
			if words[1] == "end" {
				l.Ended(words[0], words[3] == "committed")
				return
			}
			granted()
		}})
	}
	slices.SortStableFunc(moments, func(a, b moment) int { return a.at - b.at })
	for _, m := range moments {
		m.do()
	}
	return l
}

func TestLockHistoryLinearizability(t *testing.T) {
	for text, ok := range map[string]bool{
		"A X 0-1; A end 2-3 committed; B X 4-5; B end 6-7 committed": true,
		"A X 0-1; B X 2-9; A end 3-4 committed":                      true,
		"A X 0-1; B X 2-5; A end 6-7 committed":                      false,
		"A X 0-1; B S 2-5; A end 6-7 committed":                      false,
		"A S 0-1; B X 2-5; A end 6-7 committed":                      false,
		"A S 0-1; B S 2-5; A end 6-7 committed":                      true,
		"A S 0-1; B U 2-5; A end 6-7 committed":                      true,
		"A U 0-1; B S 2-5; A end 6-7 committed":                      false,
		"A U 0-1; B S 2-9; A end 3-4 committed":                      true,
		"A U 0-1; B U 2-5; A end 6-7 committed":                      false,
		"A S 0-1; B S 2-3; A X 4-5; B end 6-7 committed":             false, // an upgrade past a reader
		"A S 0-1; B S 2-3; A X 4-8; B end 5-6 committed":             true,
		"A U 0-1; A S 2-3; A X 4-5; A S 6-7; B S 8-9":                true,  // A may have been aborted
		"A X 0-1; B X 2-3":                                           true,  // likewise
		"A X 0-1; B X 2-3; A end 4-5 aborted":                        true,  // likewise, before its end was requested
		"A X 0-1; B X 2-3; A X 4-5; A end 6-7 aborted":               false, // A's later grant shows that it had not aborted
		"A X 0-9; B X 1-8; A end 10-11 committed":                    true,  // concurrent requests, granted in turn
		"A X 0; B X 1-2; A end 10-11 aborted":                        true,  // A's request never returned
		"A X 0-1; B X 2-5; A end 6 ":                                 true,  // A's outcome is unknown
		"A X 0-9; A end 0-9 committed; B X 1-8; B end 1-8 committed": true,  // one-shot transactions
	} {
		l := lockings(t, text)
		if problems := l.Check(); (len(problems) == 0) != ok {
			t.Errorf("%s: wrong verdict; problems = %v", text, problems)
		}
	}
}

func TestViolationReportListsOperations(t *testing.T) {
	problems := lockings(t, "A X 0-1; B X 2-5; A end 6-7 committed").Check()
	if len(problems) != 1 || problems[0].Object != "k" || !strings.Contains(problems[0].Text, "B holds the lock at least briefly, exclusive") || !strings.Contains(problems[0].Text, "at most 1 of 3") {
		t.Error(problems)
	}
	var s Status
	s.Ask("T", Begin)(Open)
	s.Ask("T", Commit)(Nothing)
	s.Ask("T", Look)(NotFound)
	s.Ask("U", Look)(NotFound)
	problems = s.Check()
	if len(problems) != 1 || problems[0].Object != "T" || !strings.Contains(problems[0].Text, "returned at never: commit takes effect") {
		t.Error(problems)
	}
}

// A history that is too long to check must not pass.
func TestCheckerRejectsOverlongHistory(t *testing.T) {
	var s Status
	for range MaxOperations {
		s.Ask("T", Look)(NotFound)
	}
	if problems := s.Check(); problems != nil {
		t.Error(problems)
	}
	s.Ask("T", Look)(NotFound)
	if problems := s.Check(); len(problems) != 1 || !strings.Contains(problems[0].Text, "too many") {
		t.Error(problems)
	}
}

// The checker accepts a correct lock table, and catches one that sometimes forgets a holder.
func TestCheckerCatchesFaultyLockTable(t *testing.T) {
	for _, forgets := range []bool{false, true} {
		convicted := 0
		for seed := range uint64(20) {
			if len(toyTable(rand.New(rand.NewPCG(seed, 1)), forgets)) > 0 {
				convicted++
			}
		}
		if !forgets && convicted > 0 || forgets && convicted < 18 {
			t.Errorf("forgets: %t: convicted %d of 20 times", forgets, convicted)
		}
	}
}

// toyTable runs several clients against a simple lock table and checks the resulting history.
func toyTable(rng *rand.Rand, forgets bool) []Problem {
	l := &Locks{}
	type client struct {
		id      string
		key     string
		wants   Mode
		granted func()
		held    bool
		ending  bool
	}
	table := map[string]map[string]Mode{"k0": {}, "k1": {}}
	var clients []*client
	next := 0
	for range 2000 {
		if len(clients) < 5 {
			next++
			c := &client{id: fmt.Sprint("T", next), key: fmt.Sprint("k", rng.IntN(2)), wants: []Mode{Shared, Shared, Update, Exclusive}[rng.IntN(4)]}
			c.granted = l.Acquire(c.id, c.key, c.wants)
			clients = append(clients, c)
		}
		i := rng.IntN(len(clients))
		c := clients[i]
		if !c.held {
			c.held = true
			for id, m := range table[c.key] { // order does not matter: all must agree
				c.held = c.held && (id == c.id || c.wants.beside(m))
			}
			if c.held {
				table[c.key][c.id] = c.wants
				c.granted()
				if forgets && rng.IntN(20) == 0 {
					delete(table[c.key], c.id)
				}
			}
			continue
		}
		if !c.ending {
			c.ending = true
			l.End(c.id)
			continue
		}
		delete(table[c.key], c.id)
		l.Ended(c.id, true)
		clients = slices.Delete(clients, i, i+1)
	}
	return l.Check()
}
