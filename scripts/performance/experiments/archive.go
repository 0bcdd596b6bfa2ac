package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// Archive holds the measurements of a node that only serves lookups.
type Archive struct {
	Records        int     `json:"records"`
	BytesPerRecord float64 `json:"bytes_per_record"`
	LookupP50      float64 `json:"lookup_p50_ms"`
	LookupP99      float64 `json:"lookup_p99_ms"`
	RSS            float64 `json:"rss_mib"`

	keyed bool // its records hold idempotency keys, and the node will add more
}

// transfer is a generated record: two branches, two keys and a label that holds its number.
type transfer struct {
	number int
	at     time.Time
	keyed  bool
}

// Record implements history.Source.
func (t transfer) Record(r *history.Record) {
	r.ID = bench.NewID().WithTimestamp(uint64(t.at.UnixMilli()))
	ended := t.at.Add(5 * time.Millisecond)
	r.Transaction = wire.Transaction{
		ID: r.ID.String(), State: wire.TxnCommitted, Owner: "shop", Began: t.at, Granted: t.at,
		Age: t.at, Decided: ended, Ended: ended, Timeout: 10 * time.Second,
		Labels: wire.Labels{"order": strconv.Itoa(t.number)},
	}
	if t.keyed {
		r.Transaction.Owner, r.Transaction.IdempotencyKey, r.HoldsKey = "", archivedKey(t.number), true
	}
	for _, name := range []string{"bank-a", "bank-b"} {
		key := wire.DeclaredLock{Key: "accounts/" + strconv.Itoa(rand.N(1_000_000))}
		r.Transaction.Keys = append(r.Transaction.Keys, wire.ServiceLock{Service: name, DeclaredLock: key})
		r.Transaction.Branches = append(r.Transaction.Branches,
			wire.Branch{Service: name, State: wire.BranchCommitted, Vote: "yes", Operations: 1})
	}
}

// MemoryBytes implements history.Source.
func (transfer) MemoryBytes() int64 { return 64 }

// generateArchive writes records into the archive of a stopped node, as if it had run 1,000 transactions per second.
func generateArchive(ctx context.Context, data string, cluster *rest.Cluster, a *Archive) error {
	store := history.New(history.Config{Data: data, Shards: 1, MaxAge: history.DefaultMaxAge, MaxBytes: 1 << 40})
	store.Start(cluster.Cluster, cluster.Incarnation)
	start := time.Now().Add(-time.Minute - time.Duration(a.Records)*time.Millisecond)
	var offset uint64
	if a.keyed {
		offset = 1 << 40 // the node numbers its own records from 1, and would skip those that the archive seems to have
	}
	var err error
	for n := 1; n <= a.Records && err == nil; n++ {
		at := start.Add(time.Duration(n) * time.Millisecond)
		if a.keyed && n == 1 {
			// The offset looks like lost records before this one. If they were recent, the node would reject every new key.
			at = at.Add(-2 * history.DefaultKeyPeriod)
		}
		store.Add(0, offset+uint64(n), uint64(at.UnixMilli())+txn.WatermarkLagMs, transfer{n, at, a.keyed})
		if n%10_000 == 0 {
			err = store.Flush(ctx)
		}
	}
	store.Close()
	if status := store.Status(); err == nil && status.Records != uint64(a.Records) {
		err = fmt.Errorf("only %d of %d records were archived: %s", status.Records, a.Records, status.Failure)
	}
	if err != nil {
		return err
	}
	return filepath.WalkDir(filepath.Join(data, history.DirName), func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err == nil {
			a.BytesPerRecord += float64(info.Size()) / float64(a.Records)
		}
		return err
	})
}

func startWithArchive(ctx context.Context, node *serveproc.Process, a *Archive, progress io.Writer) error {
	const noHeapFloor = "GOGC=100" // with its heap floor, a node's memory would mostly be uncollected garbage
	if err := node.Start(ctx, noHeapFloor); err != nil || a.Records == 0 {
		return err
	}
	var cluster rest.Cluster
	body, err := node.Get(ctx, "/v1/cluster")
	if err = errors.Join(err, rest.DecodeResponse(body, &cluster)); err != nil {
		return err
	}
	node.Terminate()
	fmt.Fprintf(progress, "generating an archive of %d records\n", a.Records)
	if err := generateArchive(ctx, node.Data, &cluster, a); err != nil {
		return err
	}
	return node.Start(ctx, noHeapFloor)
}

func archivedKey(number int) string { return "order/" + strconv.Itoa(number) }
