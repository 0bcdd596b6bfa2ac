// Package durable replaces files atomically, so that the change survives a power cut.
//
//	write a Draft under a temporary name -> sync it -> rename it -> sync its directory
//
// Without the last step, a power cut can bring the old file back after a command has reported success.
//
// Only the Raft log's own files take another path: package replog runs the same steps on Pebble's file system
// interface, so that a failure stops the log, and so that its tests can simulate the disk.
package durable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
)

// TemporarySuffix ends the name of the temporary file of Replace and WriteFile. A crash may leave that file behind.
const TemporarySuffix = ".tmp"

// WriteFile is Replace with the whole content.
func WriteFile(name string, content []byte) error {
	return Replace(name, func(f *os.File) error {
		_, err := f.Write(content)
		return err
	})
}

// Replace creates or replaces a file that only its owner can read. Calls for the same name must not overlap.
func Replace(name string, write func(*os.File) error) error {
	temporary := name + TemporarySuffix
	_ = os.Remove(temporary) // if a leftover stays, OpenFile reports it
	f, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	draft := &Draft{File: f, Target: name}
	defer draft.Discard()
	if err := write(f); err != nil {
		return err
	}
	return Commit(draft)
}

// Draft is a new file that is being written. Use it instead of Replace to choose the temporary name, the mode or the
// owner. Defer Discard, write the content, and call Commit.
type Draft struct {
	*os.File
	// Target is the name that Commit gives the file, in the same directory. If Target is empty, the file keeps its name.
	Target string

	kept bool // Discard must not remove the file's name, which another process may be using by now
}

// Discard closes and removes the file, unless Commit has put it into place.
func (d *Draft) Discard() {
	if !d.kept {
		_ = d.Close()
		_ = os.Remove(d.Name())
	}
}

// Commit closes the drafts, and puts them into place durably. No sync runs between two renames, so files that belong
// together, such as a key and its certificate, mismatch only briefly. After an error, some targets may have been replaced.
func Commit(drafts ...*Draft) error {
	for _, d := range drafts {
		if err := errors.Join(d.Sync(), d.Close()); err != nil {
			return err
		}
	}
	var names []string
	for _, d := range drafts {
		names = append(names, cmp.Or(d.Target, d.Name()))
		if d.Target == "" {
			continue
		}
		if err := os.Rename(d.Name(), d.Target); err != nil {
			return err
		}
		d.kept = true
	}
	if err := syncParents(names...); err != nil {
		return err
	}
	for _, d := range drafts {
		d.kept = true
	}
	return nil
}

// Move durably renames an existing file, possibly into another directory. It does not sync the file's content.
func Move(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return syncParents(to, from)
}

// MkdirAll is like os.MkdirAll, but the new directories survive a power cut.
func MkdirAll(dir string, mode os.FileMode) error {
	var missing []string
	for d := filepath.Clean(dir); d != filepath.Dir(d); d = filepath.Dir(d) {
		if _, err := os.Stat(d); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		missing = append(missing, d)
	}
	if err := os.MkdirAll(dir, mode); err != nil {
		return err
	}
	return syncParents(missing...)
}

// syncParents syncs each directory that contains one of the names.
func syncParents(names ...string) error {
	var synced []string
	for _, name := range names {
		dir := filepath.Dir(name)
		if slices.Contains(synced, dir) {
			continue
		}
		if err := SyncDir(dir); err != nil {
			return fmt.Errorf("%s may not survive a power cut: %w", name, err)
		}
		synced = append(synced, dir)
	}
	return nil
}

// SyncDir makes the names in a directory durable. It succeeds without doing so if the directory cannot be synced at all,
// as on Windows and some network file systems, or without the permission to read it.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	err := syncDir(dir)
	for _, impossible := range []error{errors.ErrUnsupported, syscall.EINVAL, syscall.EBADF, fs.ErrPermission} {
		if errors.Is(err, impossible) {
			return nil
		}
	}
	return err
}

// syncDir is a variable so that tests can observe it, and make it fail.
var syncDir = func(dir string) error {
	d, err := os.OpenFile(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
