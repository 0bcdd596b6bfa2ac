//go:build integration

package redis

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func addTo(key string) string { return `{"op":"add","key":"` + key + `","by":1}` }

func TestInDoubtBranchesAreListedInOrder(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	start := f.direct.Time(t.Context()).Val().UnixMilli()
	first, second := newID(), newID()
	want := []string{first + "/2", first + "/10", second + "/1shop"}
	for i, id := range []string{second, first, first} {
		c := newBranch(commands(addTo(fmt.Sprint("key", i))))
		c.Transaction, c.Branch = id, []uint32{1, 10, 2}[i]
		c.DecidedBy = []string{"shop", "", ""}[i]
		f.vote(c, "yes")
	}
	f.commit(f.prepare(addTo("ended")))
	f.vote(newBranch(commands(`{"op":"get","key":"ended"}`)), "read_only")
	var got []string
	for last := (participant.InDoubt{}); len(got) <= len(want); {
		page, err := f.db.InDoubt(t.Context(), last.Transaction, last.Branch, 1)
		if err != nil || len(page) > 1 {
			t.Fatalf("page = %+v, %v; want at most one branch", page, err)
		}
		if len(page) == 0 {
			break
		}
		last = page[0]
		got = append(got, fmt.Sprintf("%s/%d%s", last.Transaction, last.Branch, last.DecidedBy))
		if now := f.direct.Time(t.Context()).Val().UnixMilli(); last.Cluster != cluster || last.SinceMs < start || last.SinceMs+last.AgeMs > now {
			t.Errorf("%+v between %d and %d", last, start, now)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("listed %v, want %v", got, want)
	}
}

func TestForgottenRecordsAreDeleted(t *testing.T) {
	t.Parallel()
	dsn, direct := newDatabase(t)
	f := open(t, settingsFor(withDSN(dsn)), direct)
	otherSettings := settingsFor(withDSN(dsn))
	otherSettings.Service = "other"
	otherService := open(t, otherSettings, direct)
	onShard := func(shard uint32, key string) *participant.Call {
		c := newBranch(commands(addTo(key)))
		c.Shard, c.Shards, c.OnePhase = shard, 2, key != "held"
		return c
	}
	ended, held, otherShard, others := onShard(0, "n"), onShard(0, "held"), onShard(1, "n"), onShard(0, "n")
	for _, c := range []*participant.Call{ended, held, otherShard} {
		f.vote(c, "yes")
	}
	otherService.vote(others, "yes")
	// More tombstones than one script deletes.
	f.direct.Eval(t.Context(), `for i = 1, ARGV[2] do
		redis.call('HSET', 'assent:branch:' .. ARGV[1] .. i, 'state', 'rolled_back')
		redis.call('ZADD', 'assent:ended:2:0:shop', 0, ARGV[1] .. i)
	end return 1`, nil, newID()+"/", 2*forgetBatch)
	records := func() int { return len(f.direct.Keys(t.Context(), "assent:branch:*").Val()) }
	if records() != 4+2*forgetBatch {
		t.Fatalf("%d records", records())
	}
	raise := func() {
		c := onShard(0, "n")
		c.ForgottenBelow = c.Transaction
		f.vote(c, "yes")
	}
	raise()
	testkit.Await(t, "the forgotten records are deleted", func() bool { return records() == 4 })
	f.expect("EXISTS assent:branch:"+branchID(ended.Transaction, 1), "0")

	// A process that has never seen the watermark reads it from the server.
	second := open(t, settingsFor(withDSN(dsn)), direct)
	second.vote(ended, "no")
	second.rollback(ended)
	second.vote(otherShard, "yes")
	otherService.vote(others, "yes")
	f.expect("GET n", "4")
	second.commit(held)
	raise()
	testkit.Await(t, "the branch that ended late is deleted", func() bool { return records() == 3 })
}

func TestCallsForOtherDataAreRejected(t *testing.T) {
	t.Parallel()
	dsn, direct := newDatabase(t)
	f := open(t, settingsFor(withDSN(dsn)), direct)
	c := newBranch(commands(addTo("n")))
	c.Token, c.Identity = "00000002-1", f.db.Identity()
	f.vote(c, "yes")
	restarted := open(t, settingsFor(withDSN(dsn)), direct)
	for want, change := range map[error]func(*participant.Call){
		participant.ErrIdentity: func(c *participant.Call) { c.Identity = "other" },
		participant.ErrCluster:  func(c *participant.Call) { c.Cluster = strings.Repeat("d", 32) },
		participant.ErrStale:    func(c *participant.Call) { c.Token = "00000001-9" },
	} {
		bad := newBranch(commands(addTo("m")))
		change(bad)
		for _, phase := range []participant.Phase{participant.PhasePrepare, participant.PhaseRollback} {
			if got, err := restarted.deliver(t.Context(), bad, phase); !errors.Is(err, want) {
				t.Errorf("%s: %q, %v; want %v", phase, got, err, want)
			}
		}
	}
	restarted.commit(c)
	prefixed := withDSN(dsn)
	prefixed.Prefix = "app:assent"
	other := open(t, settingsFor(prefixed), direct)
	other.commit(other.prepare(addTo("n")))
	f.expect("GET n; EXISTS app:assent:meta", "2; 1")
	if r := f.db.Registration("http://shop"); r.Identity != restarted.db.Identity() || r.Identity == other.db.Identity() || r.HTTP.Execute != "" || !slices.Contains(r.Capabilities, "one_phase") {
		t.Errorf("registration: %+v", r)
	}
}

// withCoordinator opens an agent whose coordinator has the given id and transaction states.
func withCoordinator(t *testing.T, id string, states map[string]string) *fixture {
	t.Helper()
	coordinator := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"cluster":%q,"state":%q,"branches":[{"id":"1"}],"ruling":"none"}`, id, states[strings.TrimPrefix(r.URL.Path, "/v1/transactions/")])
	}))
	t.Cleanup(coordinator.Close)
	dsn, direct := newDatabase(t)
	settings := settingsFor(withDSN(dsn))
	settings.Coordinator, settings.OrphanAfter = coordinator.URL, time.Nanosecond
	return open(t, settings, direct)
}

func TestSweepRollsBackOrphans(t *testing.T) {
	t.Parallel()
	orphan, active := newBranch(commands(addTo("orphan"))), newBranch(commands(addTo("active")))
	f := withCoordinator(t, cluster, map[string]string{orphan.Transaction: "aborted", active.Transaction: "preparing"})
	orphan.Token = "00000001-1"
	f.vote(orphan, "yes")
	f.vote(active, "yes")
	for range 2 {
		if err := f.agent.Sweep(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	f.expect("HKEYS assent:reserved; ZCARD assent:ended:1:0:shop", "[active]; 1")
	f.vote(orphan, "no")
	if metrictest.Value(f, f.registry, "assent_agent_orphans_total") != 1 || metrictest.Value(f, f.registry, "assent_agent_prepared") != 2 || metrictest.Value(f, f.registry, "assent_agent_connections_open") != 1 {
		t.Error("the metrics do not show one orphan of two prepared branches, on one connection")
	}
}

// Each instance also sees the branches that the others have prepared.
func TestInstancesSweepConcurrently(t *testing.T) {
	t.Parallel()
	orphan, active, decided := newBranch(commands(addTo("orphan"))), newBranch(commands(addTo("active"))), newBranch(commands(addTo("decided")))
	first := withCoordinator(t, cluster, map[string]string{orphan.Transaction: "aborted", active.Transaction: "preparing", decided.Transaction: "committing"})
	instances := []*fixture{first, open(t, first.settings, first.direct), open(t, first.settings, first.direct)}
	for i, c := range []*participant.Call{orphan, active, decided} {
		instances[i].vote(c, "yes")
	}
	var sweeps sync.WaitGroup
	for _, f := range instances {
		sweeps.Go(func() {
			if err := errors.Join(f.agent.Sweep(t.Context()), f.agent.Sweep(t.Context())); err != nil {
				t.Error(err)
			}
		})
	}
	sweeps.Wait()
	first.commit(active)
	first.commit(decided)
	first.expect("MGET orphan active decided", "[<nil> 1 1]")
	first.expectNothingHeld()
}

func TestRebindMovesTheDatabaseToANewCoordinator(t *testing.T) {
	t.Parallel()
	next := strings.Repeat("d", 32)
	f := withCoordinator(t, next, nil)
	kept := f.prepare(addTo("kept"))
	f.prepare(addTo("dropped"))
	if err := f.agent.Run(t.Context()); !errors.Is(err, participant.ErrCluster) {
		t.Errorf("the agent ran with another coordinator: %v", err)
	}
	if err := f.db.Rebind(t.Context(), cluster, next); err == nil {
		t.Error("the database was rebound with branches in doubt")
	}
	binding, err := f.agent.Binding(t.Context())
	if err != nil || binding.Cluster != cluster || len(binding.InDoubt) != 2 {
		t.Fatalf("binding = %+v, %v; want the old cluster with two branches in doubt", binding, err)
	}
	err = f.agent.Rebind(t.Context(), binding, func(b participant.InDoubt) participant.Phase {
		if b.Transaction == kept.Transaction {
			return participant.PhaseCommit
		}
		return participant.PhaseRollback
	})
	if err != nil {
		t.Fatal(err)
	}
	f.expect("MGET kept dropped", "[1 <nil>]")
	if err := f.db.Rebind(t.Context(), cluster, next); err == nil {
		t.Error("the database was rebound twice")
	}
	c := newBranch(commands(addTo("kept")))
	if v, err := f.db.Prepare(t.Context(), c); !errors.Is(err, participant.ErrCluster) { // despite the cached binding
		t.Errorf("a prepare of the old cluster: %+v, %v", v, err)
	}
	c.Cluster = next
	f.vote(c, "yes")
}

func TestEndedRecordsKeepNoValueOfASet(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const want = `[{"commands":[{"value":"a document"},{"value":"1"}]} {"commands":[{"value":"a document"}]}]`
	for _, onePhase := range []bool{false, true} {
		f.do("DEL n")
		const set = `{"op":"set","key":"cart","value":"a document"}`
		c := newBranch(commands(set+","+addTo("n")), commands(set))
		c.OnePhase = onePhase
		f.vote(c, "yes")
		f.commit(c)
		record := "assent:branch:" + branchID(c.Transaction, c.Branch)
		if got := f.do("HGETALL " + record); !strings.Contains(got, "committed") || strings.Contains(got, "a document") {
			t.Errorf("the record is %q", got)
		}
		if got := fmt.Sprintf("%s", f.vote(c, "yes").Results); got != want {
			t.Errorf("the repeated vote has the results %s, want %s", got, want)
		}
		// Older agents store every value.
		testkit.NoError(t, f.direct.Eval(t.Context(),
			`return redis.call('HSET', KEYS[1], 'results', cmsgpack.pack({'a document', '1', 'a document'}))`, []string{record}).Err())
		if got := fmt.Sprintf("%s", f.vote(c, "yes").Results); got != want {
			t.Errorf("an older agent's record gives the results %s, want %s", got, want)
		}
	}
	if v := f.vote(newBranch(commands(`{"op":"set","key":"cart","value":"","expect":null}`)), "no"); v.Results != nil {
		t.Errorf("a no has the results %s", v.Results)
	}
}
