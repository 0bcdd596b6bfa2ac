//go:build integration

package cluster_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
)

func TestVoterWithAStalledDiskIsReportedUntilItCatchesUp(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 1) // its long election timeout keeps the stalled node from becoming the leader
	stalls := map[*machine]*sync.RWMutex{}
	for _, name := range []string{"n1", "n2", "n3"} {
		m, stall := w.add(name), new(sync.RWMutex)
		stalls[m] = stall
		m.change = func(cfg *node.Config) {
			cfg.Cluster.LagAfter, cfg.Log.AppendStallMs = 300*time.Millisecond, 600_000
			cfg.Log.FS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileWrite {
					stall.RLock()
					defer stall.RUnlock()
				}
				return nil
			}))
		}
	}
	w.startAll()
	leader := w.leader(0)
	slow := w.other(leader)
	reported := func() bool {
		return slices.ContainsFunc(findings.NewCache(leader).Get().Findings, func(f findings.Finding) bool {
			return f.Kind == findings.VoterLagging && f.Subject == slow.name
		})
	}

	stalls[slow].Lock()
	resume := sync.OnceFunc(stalls[slow].Unlock)
	defer resume()
	w.serve(leader, "a")
	w.await("the finding and the metric", func() bool {
		return reported() && metrictest.ValueOrZero(t, leader.registry, "assent_voter_lag_seconds") > 0
	})
	resume()
	w.await("both clear", func() bool {
		return !reported() && metrictest.ValueOrZero(t, leader.registry, "assent_voter_lag_seconds") == 0
	})
}
