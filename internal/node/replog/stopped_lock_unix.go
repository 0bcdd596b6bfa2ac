//go:build unix

package replog

import (
	"errors"
	"io"
	"os"
	"syscall"
)

// lockShared takes a read lock on a data directory's lock file, without writing to the file. The read lock keeps a node
// from starting on the directory. lockShared returns ErrLocked if a node is already running there, and a nil Closer
// without an error if the file does not exist.
func lockShared(name string) (io.Closer, error) {
	f, err := os.Open(name)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	err = syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_RDLCK})
	if err == nil {
		return f, nil
	}
	_ = f.Close() // opened read-only
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) {
		return nil, ErrLocked
	}
	return nil, err
}
