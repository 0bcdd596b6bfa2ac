package driver

import (
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestHomeFollowsThePartitionDepth(t *testing.T) {
	const shards = 6
	d := &Driver{cfg: Config{Shards: shards}}
	d.registry.Store(registryOf(&txn.Service{Name: "bank", Partitions: shards, PartitionDepth: 2}))
	homeOf := func(i int, key string) uint32 {
		op := &wire.Operation{Service: "bank", Locks: []wire.DeclaredLock{{Key: key}}}
		return d.nearby(txnid.New(uint64(i), [10]byte{}), op).Shard(shards)
	}
	ofTable := map[uint32]bool{}
	for i := range 60 {
		row := "account/" + strconv.Itoa(i)
		if got, want := homeOf(i, row+"/cards"), txn.LockShard("bank", row, shards, shards); got != want {
			t.Errorf("%s: the home is shard %d, and the lock is at shard %d", row, got, want)
		}
		ofTable[homeOf(i, "account")] = true
	}
	if len(ofTable) != shards {
		t.Errorf("transactions that lock the table have the homes %v, want all shards", ofTable)
	}
}

// A record repeats a short key for every partition, which must not take it beyond the log's limits.
func TestCopiesOfShortKeysCountTowardTheLimit(t *testing.T) {
	const shards = 8
	var needs []lock.Need
	for i := range txn.MaxNeeds / shards { // with the lock on the service, one more than the limit
		needs = append(needs, lock.Need{Key: "bank/" + strconv.Itoa(i), Mode: lock.X})
	}
	for depth, rejected := range map[uint32]bool{1: false, 2: true} {
		p := &planner{shards: shards, reg: registryOf(&txn.Service{Name: "bank", Partitions: 1024, PartitionDepth: depth})}
		if _, err := p.normalize(needs); (err != nil) != rejected || rejected && err.Code != reason.TooManyKeys {
			t.Errorf("depth %d: %v", depth, err)
		}
		if _, err := p.normalize(needs[1:]); err != nil {
			t.Errorf("depth %d, one key fewer: %v", depth, err)
		}
	}
}
