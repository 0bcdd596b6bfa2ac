//go:build deep

package redis

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// TestSentinelSwitchoverLosesNoCommit follows the steps in docs/guides/database-failover.md while an agent commits.
func TestSentinelSwitchoverLosesNoCommit(t *testing.T) {
	t.Parallel()
	const name, settings = "shop", "--min-replicas-to-write 1 --repl-diskless-sync-delay 0"
	ctx := t.Context()
	old := redistest.Start(t, redistest.Options{Args: strings.Fields(settings)})
	replicas := map[string]*redistest.Server{}
	for range 2 {
		args := strings.Fields(settings + " --replicaof " + strings.Replace(old.Address, ":", " ", 1))
		replica := redistest.Start(t, redistest.Options{Args: args})
		replicas[replica.Address] = replica
	}
	direct := old.Client(t, 0)
	testkit.Await(t, "both replicas", func() bool { return strings.Count(direct.Info(ctx, "replication").Val(), "state=online") == 2 })
	sentinel := redistest.StartSentinel(t, name, old)
	testkit.NoError(t, sentinel.Set(ctx, name, "down-after-milliseconds", "5000").Err())
	testkit.Await(t, "Sentinel to know both replicas", func() bool {
		known := sentinel.Replicas(ctx, name).Val()
		return len(known) == 2 && known[0]["master-link-status"] == "ok" && known[1]["master-link-status"] == "ok"
	})
	address := proxytest.New(t, old.Address)
	f := open(t, settingsFor(withDSN("redis://"+address.Address)), direct)
	commits, stop := f.keepTransferring()
	awaitCommits := func() {
		t.Helper()
		want := commits.Load() + 20
		testkit.Await(t, "more commits", func() bool { return commits.Load() >= want })
	}
	awaitCommits()

	testkit.NoError(t, direct.Shutdown(ctx).Err())
	var promoted *redistest.Server
	testkit.Await(t, "a new primary", func() bool {
		primary := testkit.Value(sentinel.GetMasterAddrByName(ctx, name).Result())(t)
		promoted = replicas[net.JoinHostPort(primary[0], primary[1])]
		return promoted != nil
	})
	address.Redirect(promoted.Address)
	awaitCommits()

	// The old server starts as a primary, but has no replicas. It must accept no write before Sentinel demotes it.
	old.Kill() // waits for the process to end
	testkit.NoError(t, old.Restart())
	direct = old.Client(t, 0)
	if err := direct.Incr(ctx, "to").Err(); err == nil {
		t.Error("the old primary accepted a write")
	}
	testkit.Await(t, "the old primary to be a replica", func() bool {
		return strings.Contains(direct.Info(ctx, "replication").Val(), "master_link_status:up")
	})
	awaitCommits()
	stop()
	f.direct = promoted.Client(t, 0)
	f.expect("MGET from to", fmt.Sprintf("[-%d %[1]d]", commits.Load()))
	f.expectNothingHeld()
}

// keepTransferring commits one transfer after another, and repeats a failed call as the coordinator does.
// stop lets the current transfer end.
func (f *fixture) keepTransferring() (commits *atomic.Int64, stop func()) {
	commits = new(atomic.Int64)
	running, cancel := context.WithCancel(f.Context())
	var load sync.WaitGroup
	load.Go(func() {
		for pace := time.Tick(5 * time.Millisecond); running.Err() == nil; <-pace {
			c := newBranch(commands(transfer))
			var outcome participant.Outcome
			testkit.Poll(func() bool {
				_, err := f.db.Prepare(f.Context(), c)
				return err == nil || f.Context().Err() != nil
			})
			testkit.Poll(func() bool {
				var err error
				outcome, err = f.db.Finish(f.Context(), inPhase(c, participant.PhaseCommit))
				return err == nil || f.Context().Err() != nil
			})
			if outcome != participant.OutcomeCommitted {
				f.Errorf("a transfer has the outcome %q, want committed", outcome)
				return
			}
			commits.Add(1)
		}
	})
	stop = func() {
		cancel()
		load.Wait()
	}
	f.Cleanup(stop)
	return commits, stop
}
