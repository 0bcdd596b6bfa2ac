package replog

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const defaultElectionTimeout = 500 * time.Millisecond

// slowCluster has three voters whose syncs can be delayed. It is meant for virtual time.
type slowCluster struct {
	*testCluster
	delays             map[string]*atomic.Int64 // by data directory
	old, first, second *testNode                // the initial leader and its followers
}

func newSlowCluster(t *testing.T) *slowCluster {
	c := &slowCluster{delays: map[string]*atomic.Int64{}}
	c.testCluster = newTestCluster(t, 3, func(cfg *Config) {
		delay := new(atomic.Int64)
		c.delays[cfg.Dir] = delay
		cfg.ElectionTimeoutMs = int(defaultElectionTimeout.Milliseconds())
		cfg.SnapshotAfterEntries, cfg.MemTableBytes = 1<<20, 256<<10
		memory := vfs.NewMem()
		_, err := vfs.Clone(vfs.Default, memory, cfg.Dir, cfg.Dir)
		testkit.NoError(t, err)
		cfg.FS = errorfs.Wrap(memory, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if isSync(op) && isWAL(op.Path) {
				time.Sleep(time.Duration(delay.Load()))
			}
			return nil
		}))
	})
	t.Cleanup(func() { c.delaySyncs(0, c.nodes...) })
	c.old, c.first, c.second = c.nodes[0], c.nodes[1], c.nodes[2]
	c.elect(c.old)
	return c
}

func (c *slowCluster) delaySyncs(delay time.Duration, nodes ...*testNode) {
	for _, n := range nodes {
		c.delays[n.dir].Store(int64(delay))
	}
}

// replicate appends an entry, and waits until all nodes have it.
func (c *slowCluster) replicate() {
	c.append("before")
	c.awaitLeader(c.old)
}

// kill slows all disks down, cuts the leader off, and lets the first follower campaign.
func (c *slowCluster) kill(delay time.Duration) {
	c.delaySyncs(delay, c.nodes...)
	c.replicate()
	c.wires.isolate(c.old.id, true)
	if !c.campaign(c.first, c.old, c.second) {
		c.t.Fatal("no early election")
	}
}

func TestSlowDisksElectALeader(t *testing.T) {
	for _, scenario := range []struct {
		name     string
		maxTerms uint64 // 0 if the number of elections depends on chance
		depose   func(*slowCluster, time.Duration)
	}{
		{"kill", 1, (*slowCluster).kill},
		{"kill, with a late message", 1, func(c *slowCluster, delay time.Duration) {
			c.kill(delay)
			candidate, sender := c.first.log.groups[0], c.second.log.groups[0].transport
			testkit.Await(c.t, "the candidate writes its term", func() bool { return candidate.store.writing.Load() != 0 })
			// The message waits for the write, and may time out. The other voter's pre-vote arrives behind it.
			late := &raft.RequestVoteRequest{RPCHeader: sender.header()}
			_ = sender.RequestVote(raft.ServerID(c.first.id), raft.ServerAddress(c.first.id), late, &raft.RequestVoteResponse{})
		}},
		{"drain", 1, func(c *slowCluster, delay time.Duration) {
			c.delaySyncs(delay, c.nodes...)
			c.replicate()
			testkit.NoError(c.t, c.old.group().Transfer(c.first.id))
		}},
		{"silence", 0, func(c *slowCluster, delay time.Duration) {
			c.delaySyncs(delay, c.nodes...)
			c.replicate()
			c.wires.isolate(c.old.id, true)
		}},
		{"no slow write yet", 0, func(c *slowCluster, delay time.Duration) {
			c.delaySyncs(delay, c.nodes...)
			c.wires.isolate(c.old.id, true)
		}},
		{"a fast candidate needs a slow voter", 0, func(c *slowCluster, delay time.Duration) {
			c.wires.isolate(c.second.id, true)
			c.append("an entry that the slow voter lacks")
			c.delaySyncs(delay, c.second)
			c.wires.isolate(c.old.id, true)
			c.wires.isolate(c.second.id, false)
		}},
	} {
		for _, ms := range []int{300, 600, 1200, 2400} {
			delay := time.Duration(ms) * time.Millisecond
			t.Run(fmt.Sprint(scenario.name, "/", delay), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					c := newSlowCluster(t)
					before, began := c.old.log.groups[0].raft.CurrentTerm(), time.Now()
					scenario.depose(c, delay)
					testkit.Poller{Timeout: 5 * time.Minute}.Await(t, "a new leader", func() bool {
						return c.first.group().Leader() == c.first.id || c.second.group().Leader() == c.second.id
					})
					c.append("after")
					terms := c.leader().log.groups[0].raft.CurrentTerm() - before
					t.Logf("%d terms in %v", terms, time.Since(began))
					if scenario.maxTerms > 0 && terms > scenario.maxTerms {
						t.Errorf("the election took %d terms, want %d", terms, scenario.maxTerms)
					}
				})
			})
		}
	}
}

// Only first can win, because second lacks an entry. Its pre-vote fails once, long before its scaled timeout ends.
func TestOneSlowWriteDoesNotDelayTheNextPreVote(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const slowWrite = 3 * time.Second
		c := newSlowCluster(t)
		c.wires.isolate(c.second.id, true)
		c.append("an entry that second lacks")
		g := c.first.log.groups[0]
		g.observeWrite(slowWrite)
		c.wires.isolate(c.old.id, true)
		testkit.Await(t, "a candidate", g.isCandidate)
		time.Sleep(peerTimeout + defaultElectionTimeout) // in virtual time, second stays away until the pre-vote has failed
		c.wires.isolate(c.second.id, false)
		testkit.Poller{Timeout: 2 * peerTimeout}.Await(t, "a new leader", func() bool { return c.first.group().Leader() == c.first.id })
	})
}

func TestElectionTimeoutFollowsRecentWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newSlowCluster(t)
		g := c.old.log.groups[0]
		initial := g.raft.ReloadableConfig()
		for _, step := range []struct {
			writes      int
			delay, want time.Duration
		}{
			{writeSamples, defaultElectionTimeout / writesPerElection, initial.ElectionTimeout},
			{1, time.Second, writesPerElection * time.Second},
			{1, 8 * time.Second, maxElectionWait},
			{writeSamples - 1, 0, maxElectionWait},
			{1, 0, initial.ElectionTimeout},
		} {
			c.delaySyncs(step.delay, c.old)
			for range step.writes {
				c.replicate()
			}
			want := initial
			want.ElectionTimeout = step.want
			if got := g.raft.ReloadableConfig(); got != want {
				t.Errorf("after %d writes of %v: got %+v, want %+v", step.writes, step.delay, got, want)
			}
		}
		g.disableElections()
		disabled := g.raft.ReloadableConfig()
		g.observeWrite(time.Second)
		if got := g.raft.ReloadableConfig(); got != disabled {
			t.Errorf("a write enabled elections again: %+v", got)
		}
	})
}

func TestUnneededSlowVoteKeepsTheElectionTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newSlowCluster(t)
		g := c.first.log.groups[0]
		want := g.raft.ReloadableConfig()
		c.delaySyncs(600*time.Millisecond, c.second)
		c.elect(c.first)
		if got := g.raft.ReloadableConfig(); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestShutdownDoesNotWaitForASlowVote(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newSlowCluster(t)
		voter := c.second.log.groups[0].store
		term := voter.term.Load()
		c.delaySyncs(2*peerTimeout, c.second)
		c.wires.isolate(c.old.id, true)
		c.campaign(c.first, c.old, c.second)
		testkit.Await(t, "the voter writes the term", func() bool { return voter.writing.Load() != 0 })
		c.stop(c.first)
		if voter.term.Load() != term {
			t.Error("the candidate stopped only after the voter's write")
		}
	})
}

func TestConcurrentReloadsLoseNoChange(t *testing.T) {
	l := open(t, config(t.TempDir(), newRecorder()))
	defer closeLog(t, l)
	g := l.groups[0]
	lead(t, g)
	testkit.NoError(t, g.reload(func(rc *raft.ReloadableConfig) { rc.HeartbeatTimeout, rc.ElectionTimeout = time.Second, time.Second }))
	const rounds = 20_000
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range time.Duration(rounds) {
			g.observeWrite(time.Second + i)
		}
	})
	for range rounds {
		g.campaignNow()
	}
	wg.Wait()
	if got, want := g.raft.ReloadableConfig().HeartbeatTimeout, time.Second-rounds*electionSlack; got != want {
		t.Errorf("the heartbeat timeout is %v, want %v", got, want)
	}
}
