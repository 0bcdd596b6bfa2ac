//go:build integration

package joint

import (
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func (s *system) openMark(t *testing.T, decider, b *database) {
	e := prepared(t, decider, b)
	testkit.NoError(t, e.Exec(t.Context(), e.Decider, e.DecideStatement()))
	s.recoverUntil(t, "the open mark is reported", func() bool { return b.causeOf(e.ID) == joint.Open })
	testkit.NoError(t, e.Exec(t.Context(), e.Decider, "COMMIT"))
	s.recoverAll(t, b)
	e.want(t, true)
}

func (s *system) stuckBranches(t *testing.T, a, b, silent *database) {
	stuck := map[joint.Cause]*entry{}
	for cause, change := range map[joint.Cause]func(*joint.Database){
		joint.OtherCluster: func(d *joint.Database) { d.Cluster = strings.Repeat("c", 32) },
		joint.Replaced:     func(d *joint.Database) { d.Identity = strings.Repeat("d", 32) },
		joint.Unregistered: func(d *joint.Database) { d.Service = "gone" },
	} {
		e := begin(t, readCommitted, a, b)
		change(&e.Decider.Database)
		testkit.NoError(t, e.Prepare(t.Context(), b.Database))
		stuck[cause] = e
	}
	waiting := abandoned(t, true, silent, b)
	silent.frozen.Store(true)
	defer silent.frozen.Store(false)
	s.recoverUntil(t, "the causes are reported", func() bool {
		for cause, e := range stuck {
			if b.causeOf(e.ID) != cause {
				return false
			}
		}
		return true
	})
	// The same listing has started the check at the silent decider, which takes seconds to fail.
	healthy := abandoned(t, true, a, b)
	s.recoverUntil(t, "the healthy branch has ended", func() bool { return b.prepared(t) == len(stuck)+1 })
	healthy.want(t, true)
	s.recoverUntil(t, "the silent decider is reported", func() bool { return b.causeOf(waiting.ID) == joint.Silent })

	for _, e := range stuck {
		testkit.NoError(t, e.Finish(t.Context(), b.Database, false)) // which fails if an agent has ended the branch
	}
	silent.frozen.Store(false)
	s.recoverUntil(t, "nothing is reported", func() bool { return b.prepared(t) == 0 && len(b.agent.StuckJoint()) == 0 })
	waiting.want(t, true)
}

// A branch's guard leaves a lock on assent_cluster. A statement such as VACUUM FULL waits for it, and blocks the table's readers.
func (s *system) waitingTableLock(t *testing.T, decider, b *database) {
	e := abandoned(t, true, decider, b)
	var vacuum errgroup.Group
	vacuum.Go(func() error {
		_, err := b.DB.ExecContext(t.Context(), "VACUUM FULL assent_cluster")
		return err
	})
	testkit.Await(t, "VACUUM waits", func() bool {
		return b.count(t, "pg_locks WHERE relation = 'assent_cluster'::regclass AND NOT granted") > 0
	})
	s.recoverAll(t, b)
	testkit.NoError(t, vacuum.Wait())
	e.want(t, true)
}

func (s *system) manyBranches(t *testing.T, decider, b *database) {
	var entries []*entry
	for i := range 50 {
		entries = append(entries, abandoned(t, i%2 == 0, decider, b))
	}
	s.recoverAll(t, b)
	for i, e := range entries {
		e.want(t, i%2 == 0)
	}
}

// recoversBothWays checks the recovery of a decided and an undecided commit, with each database as the decider.
func (s *system) recoversBothWays(t *testing.T, x, y *database, meanwhile func()) {
	decided, undecided := []*entry{abandoned(t, true, x, y), abandoned(t, true, y, x)}, []*entry{abandoned(t, false, x, y), abandoned(t, false, y, x)}
	meanwhile()
	s.recoverAll(t, x, y)
	for i := range decided {
		decided[i].want(t, true)
		undecided[i].want(t, false)
	}
}

// The schemas share the table of marks, and each agent sees the branches of both.
func (s *system) twoSchemas(t *testing.T) {
	testkit.NoError(t, s.pg.SQL(t.Context(), "postgres", "CREATE DATABASE shared"))
	testkit.NoError(t, s.pg.SQL(t.Context(), "shared", "CREATE SCHEMA x", "CREATE SCHEMA y"))
	x := s.attach(t, "x", address(s.pg.Port), "shared", "&search_path=x")
	y := s.attach(t, "y", address(s.pg.Port), "shared", "&search_path=y")
	s.recoversBothWays(t, x, y, func() {})
}

func (s *system) behindPooler(t *testing.T) {
	testkit.NoError(t, s.pg.SQL(t.Context(), "postgres", "CREATE DATABASE pooled1", "CREATE DATABASE pooled2"))
	pooler := address(s.pg.Bouncer(t).Port)
	x, y := s.attach(t, "pooled1", pooler, "pooled1", ""), s.attach(t, "pooled2", pooler, "pooled2", "")
	e := prepared(t, x, y)
	testkit.NoError(t, e.Decide(t.Context()))
	testkit.NoError(t, e.Finish(t.Context(), y.Database, true))
	e.want(t, true)
	s.recoversBothWays(t, x, y, func() {})
}
