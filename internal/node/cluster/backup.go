package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A backup has two phases, so that all shards are captured at nearly the same moment and no node has to
// hold all of them. First, each leader captures its shard and keeps the capture for a while. Then the node
// that received the request fetches the snapshots in chunks, which the leaders encode on demand.

const (
	// backupChunkBytes is how much of a snapshot one call fetches. Base64 encoding in JSON makes the response a third
	// larger.
	backupChunkBytes = 4 << 20
	// backupRetention is how long a leader keeps a captured snapshot after the last request for it.
	backupRetention = time.Minute
	// backupDropTimeout is the timeout for notifying members that they can discard their snapshots.
	backupDropTimeout = 2 * time.Second
)

// snapshotStore holds the shard snapshots that this node has captured, for one backup at a time.
type snapshotStore struct {
	mu    sync.Mutex
	id    string
	used  time.Time
	parts map[uint32]*txn.IndexedCapture
	timer *time.Timer
}

// backupInitiator returns the member that started the backup with the given id. A member collects only one backup at a
// time, so a new backup may replace the snapshots left over from the same member's previous backup.
func backupInitiator(id string) string {
	member, _, _ := strings.Cut(id, "/")
	return member
}

// acquire dedicates the store to the backup with the given id. It fails while another node's backup is using the store.
func (k *snapshotStore) acquire(id string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if backupInitiator(k.id) != backupInitiator(id) && k.id != "" && time.Since(k.used) < backupRetention {
		return backupInProgress()
	}
	if k.id != id {
		k.id, k.parts = id, map[uint32]*txn.IndexedCapture{}
	}
	k.touch()
	return nil
}

func backupInProgress() *reason.Error {
	return flow.Backups.Reject()
}

func (k *snapshotStore) touch() {
	k.used = time.Now()
	if k.timer == nil {
		k.timer = time.AfterFunc(backupRetention, k.expire)
	} else {
		k.timer.Reset(backupRetention)
	}
}

func (k *snapshotStore) expire() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.used) >= backupRetention {
		k.id, k.parts = "", nil
	}
}

func (k *snapshotStore) put(id string, shard uint32, data *txn.IndexedCapture) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.id == id {
		k.parts[shard] = data
		k.touch()
	}
}

// part returns the captured snapshot of a shard.
func (k *snapshotStore) part(id string, shard uint32) (data *txn.IndexedCapture, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.id == id {
		data, ok = k.parts[shard]
	}
	return data, ok
}

// markRead records that a chunk was read. If last is true, it discards the shard's snapshot.
func (k *snapshotStore) markRead(id string, shard uint32, last bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.id != id {
		return
	}
	k.touch()
	if last {
		delete(k.parts, shard)
	}
	if len(k.parts) == 0 {
		k.id, k.parts = "", nil
		k.timer.Stop()
	}
}

func (k *snapshotStore) drop(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.id == id {
		k.id, k.parts = "", nil
		k.timer.Stop()
	}
}

func (k *snapshotStore) close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.timer != nil {
		k.timer.Stop()
	}
}

func (c *Cluster) doBackup(ctx context.Context, d *driver.Driver, q backupRequest) (backupResponse, error) {
	return c.serveBackup(ctx, q, d.BackupAt)
}

func (c *Cluster) serveBackup(
	ctx context.Context, q backupRequest, capture func(context.Context, uint32) (*txn.IndexedCapture, error),
) (backupResponse, error) {
	if q.Drop {
		c.snapshots.drop(q.ID)
		return backupResponse{}, nil
	}
	data, ok := c.snapshots.part(q.ID, q.Shard)
	switch {
	case !q.Read && !ok:
		if err := c.snapshots.acquire(q.ID); err != nil {
			return backupResponse{}, err
		}
		data, err := capture(ctx, q.Shard)
		if err != nil {
			return backupResponse{}, err
		}
		c.snapshots.put(q.ID, q.Shard, data)
		return backupResponse{Size: data.Size()}, nil
	case !ok:
		return backupResponse{}, reason.New(reason.NotFound, "restart the backup",
			"the captured state of shard %d is gone: its leader changed, or the backup took too long", q.Shard)
	case !q.Read:
		return backupResponse{Size: data.Size()}, nil
	case q.Offset < 0 || q.Offset > data.Size():
		return backupResponse{}, reason.New(reason.InvalidField, "", "offset %d of %d bytes", q.Offset, data.Size())
	}
	chunk := data.Range(q.Offset, backupChunkBytes)
	// Keep the snapshot until the reader asks for the empty chunk past the end. Discarding the snapshot with the last
	// real chunk would be too early: if that response is lost, the reader requests the chunk again.
	c.snapshots.markRead(q.ID, q.Shard, len(chunk) == 0)
	return backupResponse{Size: data.Size(), Chunk: chunk}, nil
}

// Backup captures the state of every shard. If record is true, it counts as the last backup once it has been read.
// Otherwise the caller uses RecordBackup when it has stored the backup.
func (c *Cluster) Backup(ctx context.Context, record bool) (*wire.Backup, error) {
	r := c.running.Load()
	if r == nil {
		return nil, notStarted()
	}
	if !c.backingUp.CompareAndSwap(false, true) {
		return nil, backupInProgress()
	}
	random := make([]byte, 16)
	_, _ = rand.Read(random) // never returns an error; a failure crashes the process
	id := c.self.Member + "/" + hex.EncodeToString(random)
	b := &wire.Backup{Cluster: r.identity.Cluster, Incarnation: r.identity.Incarnation, Sizes: make([]int64, r.driver.Shards())}
	b.Release = sync.OnceFunc(func() {
		c.dropBackup(r, id)
		c.backingUp.Store(false)
	})
	errs := make([]error, len(b.Sizes))
	lastCopies := make([]string, len(b.Sizes))
	var all sync.WaitGroup
	for i := range b.Sizes {
		all.Go(func() {
			if lastCopies[i], errs[i] = c.lastCopy(ctx, r, uint32(i)); errs[i] != nil {
				return
			}
			var response backupResponse
			response, errs[i] = c.requestBackup(ctx, lastCopies[i], backupRequest{ID: id, Shard: uint32(i)})
			b.Sizes[i] = response.Size
		})
	}
	all.Wait()
	if err := cmp.Or(errs...); err != nil {
		b.Release()
		return nil, err
	}
	taken := time.Now().UTC()
	var read atomic.Uint32 // the number of shards whose snapshots have been read to the end
	b.Part = func(ctx context.Context, shard uint32, put func([]byte) error) error {
		for offset := int64(0); ; {
			response, err := c.requestBackup(ctx, lastCopies[shard], backupRequest{ID: id, Shard: shard, Read: true, Offset: offset})
			switch {
			case err != nil:
				return err
			case response.Size != b.Sizes[shard]:
				return fmt.Errorf("shard %d was captured again: %d bytes, not %d", shard, response.Size, b.Sizes[shard])
			case len(response.Chunk) == 0:
				if record && read.Add(1) == r.driver.Shards() {
					c.mergeNotes(r, notes{Backup: taken})
				}
				return nil
			}
			if err := put(response.Chunk); err != nil {
				return err
			}
			offset += int64(len(response.Chunk))
		}
	}
	return b, nil
}

// RecordBackup notes that a backup taken at the given time has been stored. It returns the time of the last backup,
// which never moves backward.
func (c *Cluster) RecordBackup(_ context.Context, taken time.Time) (time.Time, error) {
	r := c.running.Load()
	if r == nil {
		return time.Time{}, notStarted()
	}
	if time.Until(taken) >= maxAhead {
		return time.Time{}, reason.New(reason.InvalidField, "use the time in the backup's header, and check the nodes' clocks",
			"%s is in the future", taken.Format(time.RFC3339)).About("taken_at")
	}
	c.mergeNotes(r, notes{Backup: taken.UTC()})
	return c.gossip.read().Backup, nil
}

// dropBackup notifies every member to discard its snapshots. Notifying the current leaders would not be
// enough, because leadership may have moved since the capture.
func (c *Cluster) dropBackup(r *running, id string) {
	c.snapshots.drop(id)
	if c.cfg.Port == nil {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, backupDropTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, m := range c.others(r) {
		all.Go(func() {
			if _, err := backupCall.send(ctx, c, m, 0, backupRequest{ID: id, Drop: true}); err != nil {
				c.log.Debug("a member did not release its part of a backup, and keeps it until it expires", "member", m, "error", err)
			}
		})
	}
	all.Wait()
}
