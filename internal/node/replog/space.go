package replog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// The log normally uses more disk space than it needs. The database preallocates WAL files and keeps old WAL files for
// recycling. The groups keep some entries that their snapshots already cover, for lagging replicas. When disk space is
// low, the log frees all this extra space.

// While disk space is low, the log tries to free space again each time it has appended reclaimBytes. If it has appended
// less, but more than nothing, it tries again after reclaimInterval.
const (
	reclaimBytes    = 16 << 20
	reclaimInterval = 10 * time.Second
)

// memTables is how many memtables the database fills before writes stall. The database keeps up to memTables+1 WAL
// files for recycling.
const memTables = 4

// shortTrailing is how many entries a snapshot leaves in the log when disk space is low, instead of
// Config.TrailingEntries.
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

// DiskSpace returns the disk's size, its free space and MinFreeBytes, all in bytes. All three are 0 if the disk's
// usage is unavailable.
func (l *Log) DiskSpace() (size, free, minFree uint64) {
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

// reclaim frees disk space. It snapshots each group and truncates almost all entries. It then makes the database
// replace its preallocated WAL files with empty files, and purge the deleted entries.
func (l *Log) reclaim() error {
	for _, g := range l.groups {
		if err := g.truncateLog(shortTrailing); err != nil {
			return fmt.Errorf("snapshot of shard %d: %w", g.shard, err)
		}
	}
	l.disk.reclaiming.Store(true)
	defer l.disk.reclaiming.Store(false)
	// Flush often enough to replace every preallocated WAL file. Each flush switches to a new WAL file. While space is
	// being reclaimed, the switch deletes one old file instead of recycling it (see disk.ReuseForWrite), and there are
	// up to memTables+1 old files. The file that is in use now is deleted last, which takes one or two more flushes.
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

// truncateLog takes a snapshot and truncates the log, keeping the last trailing entries. It does nothing if the disk
// may lack the space for a snapshot.
func (g *group) truncateLog(trailing uint64) error {
	size, err := g.snaps.newestBytes()
	if err != nil {
		return err
	}
	if u, err := g.log.disk.GetDiskUsage(g.log.cfg.Dir); err == nil && u.AvailBytes < 2*size {
		return nil // skip the snapshot, because running out of space while writing it would end the process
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

// setTrailing sets how many entries stay in the log when a snapshot truncates it.
func (g *group) setTrailing(entries uint64) error {
	return g.reload(func(rc *raft.ReloadableConfig) { rc.TrailingLogs = entries })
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
	case <-d.log.failed: // Pebble may retry a failed flush forever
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

// lowOnSpace reports whether the disk's free space is below minFree+more. more is the number of bytes that the caller
// expects to write.
func (d *disk) lowOnSpace(more int64) bool {
	u, err := d.GetDiskUsage(d.dir)
	return err == nil && u.AvailBytes < d.minFree+uint64(more)
}

// Preallocate reserves disk space for the file, but only if twice that space is free on top of minFree: enough for this
// file and the next. With less free space, the log would soon have to give the reserved space back.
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
		d.reportFailure("remove", oldname, err)
		return d.afterCreate(nil, newname, err)
	}
	return d.Create(newname, category)
}

func isWAL(name string) bool { return strings.HasSuffix(name, ".log") }
