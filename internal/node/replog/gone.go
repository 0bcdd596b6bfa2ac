package replog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// Writes to a deleted file succeed, but the data is gone after a restart. So the log fails once its files are no longer
// at their paths. Unlike any other failure of the log, this failure does not end the process, because the state
// machines may hold the last copy of the data.

const directoryCheckInterval = 250 * time.Millisecond

// realPath returns dir as an absolute path without symbolic links. The log then keeps working if one of the links or
// the working directory is removed. If the path cannot be resolved, realPath returns dir unchanged. That happens if the
// process may not search a parent directory.
func realPath(dir string) string {
	path := filepath.Clean(dir)
	if !filepath.IsAbs(path) {
		wd, err := os.Getwd()
		if err != nil {
			return dir
		}
		path = wd + string(filepath.Separator) + path // not filepath.Abs, which would resolve ".." without following symlinks in wd
	}
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return dir
	}
	return resolved
}

// openWAL identifies the WAL file that is being written.
type openWAL struct {
	path string
	info fs.FileInfo
}

func (d *disk) noteWAL(path string) {
	if !d.private {
		return
	}
	info, _ := os.Stat(path) // if Stat fails, checkDirectory can still detect a deleted file, but not a replaced file
	d.wal.Store(&openWAL{path, info})
}

// checkDirectory returns an error that wraps ErrDirectoryGone if the log's files are missing or have been replaced. A
// file that cannot be examined does not count as missing.
func (d *disk) checkDirectory() error {
	wal := d.wal.Load()
	if wal == nil {
		return nil
	}
	identity := filepath.Join(d.dir, identityName)
	if _, err := os.Stat(identity); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s is missing", ErrDirectoryGone, identity)
	}
	info, err := os.Stat(wal.path)
	switch {
	case d.wal.Load() != wal: // Pebble has switched to a new WAL file, and may have deleted the old file itself
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %s is missing", ErrDirectoryGone, wal.path)
	case err == nil && wal.info != nil && !os.SameFile(info, wal.info):
		return fmt.Errorf("%w: %s has been replaced", ErrDirectoryGone, wal.path)
	}
	return nil
}

// watchDirectory fails the log when the data directory is deleted, moved or replaced. The check blocks if the disk
// hangs, so it cannot share a goroutine with watchStalls, which must detect the hang.
func (l *Log) watchDirectory() {
	tick := time.NewTicker(directoryCheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-l.closing:
			return
		case <-l.failed:
			return
		}
		if err := l.disk.checkDirectory(); err != nil {
			l.fail(err)
		}
	}
}

// DirectoryGone reports whether the log has stopped because its files were deleted, moved or replaced.
func (l *Log) DirectoryGone() bool { return errors.Is(l.failure(), ErrDirectoryGone) }

// withdraw shuts down this node's Raft instances after its data directory has disappeared. The process keeps running,
// but neither leads nor votes.
func (l *Log) withdraw(cause error) {
	l.cfg.Logger.Error("this node acknowledges nothing more, and keeps its state only in memory", "error", cause,
		"hint", "do not stop it yet: run 'assent backup --out FILE', then follow 'assent status'")
	l.stopGroups()
}
