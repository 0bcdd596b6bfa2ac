package driver

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"testing"
	"testing/iotest"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// followerWith returns a follower that has a service and open transactions of 32 KiB each, and its snapshot.
func followerWith(t *testing.T, transactions uint64) (*Driver, []byte) {
	const nowMs = 1_800_000_000_000
	d := New(Config{Name: "n1", Shards: 1, Shard: shard.DefaultConfig()}, queue.New(queue.Config{}), nil)
	t.Cleanup(d.Close)
	entry := txn.AppendLevel(make([]byte, txn.HeaderBytes), txn.Level)
	entry = txn.AppendPutService(entry, &txn.Service{Name: "db"})
	branches := []txn.BeginBranch{{Service: "db", Generation: 1, Ops: [][]byte{make([]byte, 32<<10)}}}
	for i := range transactions {
		entry = txn.AppendBegin(entry, &txn.Begin{ID: txnid.Floor(nowMs + i), Branches: branches})
	}
	txn.PutHeader(entry, 1, nowMs)
	if err := d.Machine(0).Apply([]replog.Entry{{Index: 1, Term: 1, Data: entry}}); err != nil {
		t.Fatal(err)
	}
	d.runners[0].replaying.Store(false) // this driver has no log to replay
	return d, persisted(t, d)
}

func persisted(t *testing.T, d *Driver) []byte {
	captured, err := d.Machine(0).Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer captured.Release()
	var out bytes.Buffer
	if err := captured.Persist(&out); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// heapProbe is an empty reader that measures the live heap when it is reached.
type heapProbe struct{ bytes float64 }

func (p *heapProbe) Read([]byte) (int, error) {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	p.bytes = float64(stats.HeapAlloc)
	return 0, io.EOF
}

func TestFollowerHoldsOneStateWhileItCatchesUp(t *testing.T) {
	d, data := followerWith(t, 500)
	var before, atEnd heapProbe
	_, _ = before.Read(nil)
	if err := d.Machine(0).Restore(io.MultiReader(bytes.NewReader(data), &atEnd)); err != nil {
		t.Fatal(err)
	}
	if growth := (atEnd.bytes - before.bytes) / float64(len(data)); growth > 0.2 || atEnd.bytes == 0 {
		t.Errorf("the heap grew by %.2f times the snapshot's size, want at most 0.2", growth)
	}
	if !bytes.Equal(persisted(t, d), data) {
		t.Error("the restored state differs")
	}
}

func TestFailedRestorePublishesNothing(t *testing.T) {
	d, data := followerWith(t, 3)
	published := d.registry.Load()
	errChecksum := errors.New("wrong checksum")
	err := d.Machine(0).Restore(io.MultiReader(bytes.NewReader(data), iotest.ErrReader(errChecksum)))
	if !errors.Is(err, errChecksum) {
		t.Errorf("got %v, want %v", err, errChecksum)
	}
	if d.registry.Load() != published {
		t.Error("the registry was replaced")
	}
}
