package durable

import (
	"errors"
	"io/fs"
	"os"
	"time"
)

// abandonedAfter is the age at which an unlocked draft counts as the leftover of a crash. A younger draft may belong to
// a writer that has not locked it yet, or to an older version, which takes no lock.
const abandonedAfter = 10 * time.Second

// Exclusive creates a draft that only its owner can read, and that excludes other writers with the same temporary name.
// While another writer has that draft, the error is fs.ErrExist. A draft that a crash has left behind is replaced.
func Exclusive(temporary, target string) (*Draft, error) {
	create := func() (*os.File, error) { return os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) }
	f, err := create()
	if errors.Is(err, fs.ErrExist) && removeAbandoned(temporary) {
		f, err = create()
	}
	if err != nil {
		return nil, err
	}
	tryLock(f) // where locks do not work, removeAbandoned removes nothing
	return &Draft{File: f, Target: target}, nil
}

// removeAbandoned removes a draft whose writer has died, and reports whether it did.
func removeAbandoned(name string) bool {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	opened, err := f.Stat()
	if err != nil || time.Since(opened.ModTime()) < abandonedAfter || !tryLock(f) {
		return false
	}
	// Another writer may have removed the leftover before this one got the lock, and created its own draft.
	current, err := os.Lstat(name)
	return err == nil && os.SameFile(opened, current) && os.Remove(name) == nil
}
