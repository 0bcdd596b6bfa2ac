package replog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The log holds more of the disk than it needs: the database sets a write-ahead file aside as
// a whole and keeps old ones to write them again, and the groups keep entries below their
// snapshot for replicas that lag. Where there is little room it does without.

// While there is too little room the log looks for what it can give back again after so many
// bytes, or after so long if there were fewer.
const (
	relieveBytes = 16 << 20
	relieveEvery = 10 * time.Second
)

// memTables is how many tables in memory the database fills before writers wait. It keeps one
// write-ahead file more to write it again.
const memTables = 4

// shortTrailing are the entries that are then left below a snapshot.
const shortTrailing = 16

// LowSpace reports whether the disk has less room than MinFreeBytes, after the log has given
// back what it does not need: that may take seconds. One goroutine may ask.
func (l *Log) LowSpace() bool {
	if !l.disk.short(0) {
		return false
	}
	more := l.written() - l.relieved
	if l.relievedAt == 0 || more >= relieveBytes || more > 0 && l.now()-l.relievedAt >= relieveEvery {
		if err := l.relieve(); err != nil && l.failure() == nil {
			l.cfg.Logger.Warn("the disk is nearly full, and the log could not give back what it does not need; it is tried again", "error", err)
		}
		l.relieved, l.relievedAt = l.written(), l.now()
	}
	return l.disk.short(0)
}

// Space tells the bytes of the disk, those that are free, and MinFreeBytes. All are 0 if the disk does not tell.
func (l *Log) Space() (size, free, minFree uint64) {
	u, err := l.disk.GetDiskUsage(l.cfg.Dir)
	if err != nil {
		return 0, 0, 0
	}
	return u.TotalBytes, u.AvailBytes, l.disk.minFree
}

// written changes with every append.
func (l *Log) written() (bytes uint64) {
	for _, g := range l.groups {
		bytes += g.store.bytes.Load()
	}
	return bytes
}

// relieve takes snapshots that leave nearly no entries, and has the database begin new files.
func (l *Log) relieve() error {
	for _, g := range l.groups {
		if err := g.shorten(); err != nil {
			return fmt.Errorf("snapshot of shard %d: %w", g.shard, err)
		}
	}
	l.disk.relieving.Store(true)
	defer l.disk.relieving.Store(false)
	// Each flush ends the use of a write-ahead file and begins the next, in whose place a new one
	// is made now (disk.ReuseForWrite). The current one comes last, and may come a flush late.
	for range memTables + 3 {
		if err := l.db.flush(); err != nil {
			return err
		}
	}
	return l.db.compact()
}

// shorten takes a snapshot, if there is room for one, and leaves nearly no entries below it.
func (g *group) shorten() error {
	metas, err := g.snaps.List()
	if err != nil {
		return err
	}
	if len(metas) > 0 {
		if u, err := g.log.disk.GetDiskUsage(g.log.cfg.Dir); err == nil && u.AvailBytes < 2*uint64(metas[0].Size) {
			return nil // a write that fails would end the process
		}
	}
	if err := g.trail(shortTrailing); err != nil {
		return err
	}
	err = g.snapshot()
	if back := g.trail(g.log.cfg.TrailingEntries); err == nil {
		err = back
	}
	return err
}

// trail sets how many entries stay below a snapshot.
func (g *group) trail(entries uint64) error {
	g.reload.Lock()
	defer g.reload.Unlock()
	rc := g.raft.ReloadableConfig()
	rc.TrailingLogs = entries
	return g.raft.ReloadConfig(rc)
}

// flush writes what is in memory into tables, and begins a new write-ahead file.
func (d *database) flush() error {
	flushed, err := d.beginFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
		return nil
	case <-d.log.failed: // the database may try for ever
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

// compact removes entries that were deleted from the tables.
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

// short reports whether there is less room than there must be once more bytes are taken. Without
// a limit, they must still fit.
func (d *disk) short(more int64) bool {
	u, err := d.GetDiskUsage(d.dir)
	return err == nil && u.AvailBytes < d.minFree+uint64(more)
}

// Preallocate sets no room aside that is not there, for this file and the next: the log would
// soon have to give it back.
func (f *diskFile) Preallocate(offset, length int64) error {
	if f.disk.relieving.Load() || f.disk.short(2*length) {
		return nil
	}
	return f.File.Preallocate(offset, length)
}

// replace makes a new file instead of one that is to be written again, and removes that: it
// takes the room of what is written, not of what once was.
func (d *disk) replace(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.Remove(oldname); err != nil {
		return nil, err
	}
	return d.Create(newname, category)
}

func isWAL(name string) bool { return strings.HasSuffix(name, ".log") }
