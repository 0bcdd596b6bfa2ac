package replog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The log normally uses more disk space than it needs. The database preallocates WAL files and keeps old ones
// for recycling, and the groups keep entries below their snapshots for lagging replicas. When space is low,
// the log gives up all of these.

// While space is low, the log tries to reclaim more after every reclaimBytes written, or after reclaimInterval
// if less was written.
const (
	reclaimBytes    = 16 << 20
	reclaimInterval = 10 * time.Second
)

// memTables is how many memtables the database fills before writes stall. The database keeps up to memTables+1 WAL
// files for recycling.
const memTables = 4

// shortTrailing replaces Config.TrailingEntries when space is low.
const shortTrailing = 16

// LowSpace reports whether the disk has less than MinFreeBytes free, even after the log has reclaimed as much space as
// it can. Reclaiming may take seconds. Only one goroutine may call LowSpace.
func (l *Log) LowSpace() bool {
	if !l.disk.lowOnSpace(0) {
		return false
	}
	more := l.written() - l.reclaimedAtBytes
	if l.reclaimedAt == 0 || more >= reclaimBytes || more > 0 && l.now()-l.reclaimedAt >= reclaimInterval {
		if err := l.reclaim(); err != nil && l.failure() == nil {
			l.cfg.Logger.Warn("the disk is nearly full, and the log could not release unused space; will retry", "error", err)
		}
		l.reclaimedAtBytes, l.reclaimedAt = l.written(), l.now()
	}
	return l.disk.lowOnSpace(0)
}

// Space returns the disk's size, its free space and MinFreeBytes, all in bytes. All three are 0 if the disk's
// usage is unavailable.
func (l *Log) Space() (size, free, minFree uint64) {
	u, err := l.disk.GetDiskUsage(l.cfg.Dir)
	if err != nil {
		return 0, 0, 0
	}
	return u.TotalBytes, u.AvailBytes, l.disk.minFree
}

// written returns the number of bytes appended to all groups since startup.
func (l *Log) written() (bytes uint64) {
	for _, g := range l.groups {
		bytes += g.store.bytes.Load()
	}
	return bytes
}

// reclaim reclaims space. It takes snapshots that leave almost no entries, and makes the database replace its
// WAL files.
func (l *Log) reclaim() error {
	for _, g := range l.groups {
		if err := g.truncateLog(shortTrailing); err != nil {
			return fmt.Errorf("snapshot of shard %d: %w", g.shard, err)
		}
	}
	l.disk.reclaiming.Store(true)
	defer l.disk.reclaiming.Store(false)
	// Each flush retires one WAL file and starts the next, which is now created rather than recycled (see
	// disk.ReuseForWrite). The current file's turn comes last, possibly one flush late.
	for range memTables + 3 {
		if err := l.db.flush(); err != nil {
			return err
		}
	}
	return l.db.compact()
}

// RenewSnapshot takes a snapshot of a shard, if there is space for one. It truncates even a short log, so that a new
// member starts from that snapshot and not from the first entry.
func (l *Log) RenewSnapshot(shard uint32) error {
	g := l.groups[shard]
	return g.truncateLog(min(l.cfg.TrailingEntries, g.store.last.Load()/2))
}

// truncateLog takes a snapshot, if there is space for one, and keeps only the trailing entries below it.
func (g *group) truncateLog(trailing uint64) error {
	metas, err := g.snaps.List()
	if err != nil {
		return err
	}
	if len(metas) > 0 {
		if u, err := g.log.disk.GetDiskUsage(g.log.cfg.Dir); err == nil && u.AvailBytes < 2*uint64(metas[0].Size) {
			return nil // a failed write would end the process
		}
	}
	if err := g.setTrailing(trailing); err != nil {
		return err
	}
	err = g.snapshot()
	if back := g.setTrailing(g.log.cfg.TrailingEntries); err == nil {
		err = back
	}
	return err
}

// setTrailing sets how many entries stay below a snapshot.
func (g *group) setTrailing(entries uint64) error {
	g.reloadMu.Lock()
	defer g.reloadMu.Unlock()
	rc := g.raft.ReloadableConfig()
	rc.TrailingLogs = entries
	return g.raft.ReloadConfig(rc)
}

// flush writes the memtables to disk and starts a new WAL file.
func (d *database) flush() error {
	flushed, err := d.beginFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
		return nil
	case <-d.log.failed: // the database may retry forever
		return d.log.failure()
	case <-d.log.closing:
		return ErrClosed
	}
}

func (d *database) beginFlush() (<-chan struct{}, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.closed {
		return nil, ErrClosed
	}
	if err := d.log.failure(); err != nil {
		return nil, err
	}
	return d.db.AsyncFlush()
}

// compact purges deleted entries from the database's tables.
func (d *database) compact() error {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.closed {
		return ErrClosed
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan struct{})
	defer close(ended)
	go func() {
		select {
		case <-d.log.failed:
		case <-d.log.closing:
		case <-ended:
		}
		cancel()
	}()
	return d.db.Compact(ctx, []byte{kindEntry}, []byte{kindEntry + 1}, false)
}

// lowOnSpace reports whether less than minFree would be free after writing another more bytes. If minFree is 0, it
// reports whether that many bytes would not fit.
func (d *disk) lowOnSpace(more int64) bool {
	u, err := d.GetDiskUsage(d.dir)
	return err == nil && u.AvailBytes < d.minFree+uint64(more)
}

// Preallocate does nothing unless there is space for both this file and the next, because the log would soon
// have to reclaim the space.
func (f *diskFile) Preallocate(offset, length int64) error {
	if f.disk.reclaiming.Load() || f.disk.lowOnSpace(2*length) {
		return nil
	}
	return f.File.Preallocate(offset, length)
}

// replace deletes a WAL file and creates a new one instead of recycling it. The new file occupies only the
// space that is written, not the old file's full size.
func (d *disk) replace(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.Remove(oldname); err != nil {
		return nil, err
	}
	return d.Create(newname, category)
}

func isWAL(name string) bool { return strings.HasSuffix(name, ".log") }
