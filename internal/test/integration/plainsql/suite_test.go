//go:build integration

package plainsql

import (
	"slices"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestPostgreSQL(t *testing.T) {
	t.Parallel()
	for name, s := range startPostgreSQL(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runTable(t, s)
		})
	}
}

//tiers:deep
func TestMariaDB(t *testing.T) {
	t.Parallel()
	runTable(t, startMySQL(t, mariaDB))
}

// runTable runs each of the server's cases in each way that applies. The subtests are named WAY/CASE.
func runTable(t *testing.T, s *server) {
	db, runs := s.newDatabase(t), 0
	for rest := s.ways(); len(rest) > 0; {
		// Neighboring ways of the same form share their agents, because a start costs as much as dozens of cases.
		n := 1
		for n < len(rest) && rest[n].form == rest[0].form {
			n++
		}
		runs += runWays(t, db, rest[:n])
		rest = rest[n:]
	}
	t.Run("merged changes", func(t *testing.T) { testMergedChanges(t, db) })
	t.Logf("%d cases, %d ways, %d runs", len(s.cases), len(s.ways()), runs)
}

// runWays runs ways of one form, and returns the number of runs.
func runWays(t *testing.T, db *database, ways []way) (runs int) {
	agents := map[bool]*instance{} // by whether they are impatient
	for _, impatient := range []bool{false, true} {
		cases := slices.DeleteFunc(slices.Clone(db.cases), func(c *sqlCase) bool {
			return !c.appliesToAny(ways) || (c.lock == lockedThroughout) != impatient
		})
		if len(cases) > 0 {
			agents[impatient] = ways[0].form.start(t, db, cases, impatient)
			defer agents[impatient].stop()
		}
	}
	for _, w := range ways {
		t.Run(w.name, func(t *testing.T) {
			for _, c := range db.cases {
				if c.appliesTo(w.trait) {
					t.Run(c.name, func(t *testing.T) {
						runs++
						compare(t, agents[c.lock == lockedThroughout], w, c)
					})
				}
			}
			if !w.has(own) {
				t.Run("takes its path", func(t *testing.T) { requirePath(t, agents[false], w) })
			}
		})
	}
	return runs
}

// requirePath checks in the agent's metrics that a way takes the shortcut that it is meant to test.
func requirePath(t *testing.T, a *instance, w way) {
	testkit.Await(t, "the metrics show the way's path", func() bool {
		before := a.counters(t)
		compare(t, a, w, control)
		after := a.counters(t)
		added := func(name string) float64 {
			return after["assent_agent_"+name+"_total"] - before["assent_agent_"+name+"_total"]
		}
		switch {
		case t.Failed():
			return true
		case w.has(expires):
			return added("holds_expired") > 0
		case w.has(alone):
			return added("groups") == 0
		case w.has(grouped):
			return added("grouped_calls") > added("groups")
		case w.has(reserves):
			return added("groups") > 0
		case w.has(postgreSQL|prepared) && !w.has(immediate):
			return added("one_trip") > 0
		}
		return true
	})
}

// timingAttempts is how often a case may run if its outcome depends on timing.
const timingAttempts = 25

func compare(t *testing.T, a *instance, w way, c *sqlCase) {
	if w.has(triggered) {
		a.db.exec(t, a.db.script(c.plainSQL()))
	}
	want := a.db.references.get(t, a.db, c, w.trait)
	e := c.exceptionFor(w.trait)
	// A busy machine can break up a group, whose calls then run again. A difference may also need two transactions to
	// get the same connection.
	attempts := 1
	if e.difference != "" || c.lasting && w.has(reserves) {
		attempts = timingAttempts
	}
	settings := a.db.applicationSettings(t)
	defer func() {
		if now := a.db.applicationSettings(t); now != settings {
			t.Errorf("the application's settings have changed from %s to %s", settings, now)
		}
	}()
	var err error
	for wrongOutcomes, wrongPaths := 0, 0; wrongOutcomes < attempts && wrongPaths < pathAttempts; {
		r := &run{t: t, instance: a, way: w, sqlCase: c, want: want}
		if w.has(grouped) {
			r.introduce()
		}
		checkPath := r.watchPath()
		got := a.db.observe(t, c, func() []result { return w.run(r) })
		if err = e.check(got, want); err != nil {
			wrongOutcomes++
		} else if err = checkPath(got); err != nil {
			wrongPaths++
		} else {
			return
		}
	}
	t.Error(err)
}

// references caches the outcomes of plain transactions. New connections are too costly to repeat them for each way.
type references struct {
	mu       sync.Mutex
	outcomes map[referenceKey]outcome
}

type referenceKey struct {
	*sqlCase
	trait
	transactions int
}

// get returns what a way with the given traits must produce.
func (r *references) get(t *testing.T, db *database, c *sqlCase, traits trait) outcome {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := referenceKey{c, traits & (aborts | triggered), c.transactions(traits)}
	if _, known := r.outcomes[key]; !known {
		statements := c.plainSQL()
		if traits.has(triggered) {
			statements = []string{fireScript}
		}
		o := db.observe(t, c, func() (results []result) {
			for range key.transactions {
				results = append(results, db.plainly(t, statements, !traits.has(aborts)))
			}
			return results
		})
		if err := (exception{refusal: c.fails}).check(o, o); err != nil {
			t.Fatalf("the plain transaction is not as the case says: %v", err)
		}
		if r.outcomes == nil {
			r.outcomes = map[referenceKey]outcome{}
		}
		r.outcomes[key] = o
	}
	o := r.outcomes[key]
	if traits.has(returnsNothing) {
		o.results = make([]result, len(o.results))
	}
	return o
}
