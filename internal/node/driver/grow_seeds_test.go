package driver_test

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

type unusedCaller struct{ rm.Caller }

func (unusedCaller) Close() {}

// followerAfter returns a Driver without a log, whose shard 0 has booted and then applied one entry for each record.
func followerAfter(t *testing.T, cfg driver.Config, records ...[]byte) *driver.Driver {
	t.Helper()
	d := driver.New(cfg, unusedCaller{}, driver.NewMetrics(prometheus.NewRegistry()))
	t.Cleanup(d.Close)
	boot := txn.AppendLevel(txn.AppendLead(txn.AppendBoot(nil, txn.Boot{Incarnation: 1, Shards: 1}), txn.Lead{Node: "n1"}), txn.Level)
	var entries []replog.Entry
	for i, record := range append([][]byte{boot}, records...) {
		header := make([]byte, txn.HeaderBytes)
		txn.PutHeader(header, 2, 1000)
		entries = append(entries, replog.Entry{Index: uint64(i + 1), Term: 2, Data: slices.Concat(header, record)})
	}
	testkit.NoError(t, d.Machine(0).Apply(entries))
	return d
}

var growToThree = txn.AppendGrow(nil, txn.Grow{Shards: 3, Voters: []string{"n1"}, MaxCopyBytes: 1 << 20})

func TestGrowStaysInTheLogUntilEveryShardHasHadALeader(t *testing.T) {
	var led atomic.Uint32 // how many shards have a leader
	cfg := driver.Config{Peers: silentPeers{}, LedElsewhere: func(shard uint32) bool { return shard < led.Load() }}
	expect := func(d *driver.Driver, leaders uint32, want error) {
		t.Helper()
		led.Store(leaders)
		if _, err := d.Machine(0).Snapshot(); !errors.Is(err, want) {
			t.Errorf("snapshot in a process of %d shards, with %d leaders: %v, want %v", d.Shards(), leaders, err, want)
		}
	}
	old := followerAfter(t, cfg, growToThree)
	<-old.Outgrown()
	expect(old, 3, replog.ErrKeepSnapshot)

	cfg.Shards, cfg.Grown = 3, true
	replayed, seeded := followerAfter(t, cfg, growToThree), followerAfter(t, cfg)
	var seed bytes.Buffer
	testkit.NoError(t, old.Seeds().States[0].Write(func(b []byte) error { _, err := seed.Write(b); return err }))
	testkit.NoError(t, seeded.Machine(0).Restore(&seed))
	for _, d := range []*driver.Driver{replayed, seeded} {
		expect(d, 2, replog.ErrKeepSnapshot)
		expect(d, 3, nil)
		expect(d, 0, nil) // a later outage must not make the log grow
	}
}

// The hash and GROW arrive in one batch, so the verdict comes after the split.
func TestDivergedReplicaHandsOverNoSeeds(t *testing.T) {
	for _, peers := range []driver.Peers{silentPeers{}, nil} {
		bubble.Test(t, func(t *testing.T) {
			d := followerAfter(t, driver.Config{Peers: peers}, txn.AppendVerify(nil), txn.AppendHash(nil, 2, [32]byte{1}), growToThree)
			synctest.Wait()
			restarts := false
			select {
			case <-d.Outgrown():
				restarts = true
			default:
			}
			if d.LoggedShards() != 3 || d.Seeds() != nil || restarts != (peers != nil) {
				t.Errorf("with peers %v: %d shards, seeds %v, restarts %v", peers, d.LoggedShards(), d.Seeds(), restarts)
			}
		})
	}
}

func TestReplicaOnTheOtherSideOfGrowGivesNoBackup(t *testing.T) {
	ahead := followerAfter(t, driver.Config{}, growToThree)
	behind := followerAfter(t, driver.Config{Shards: 3, Grown: true})
	for _, d := range []*driver.Driver{ahead, behind} {
		if _, err := d.BackupOfReplica(t.Context(), 0); err == nil {
			t.Errorf("a process of %d shards gave a backup", d.Shards())
		}
	}
}
