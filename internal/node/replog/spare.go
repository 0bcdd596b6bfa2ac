package replog

import (
	"errors"
	"os"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// spares are file descriptors that the log reserves for itself. Even if clients, calls or a database use up
// the process's descriptors, the log must be able to open its next file, or the process exits.
type spares struct {
	mu     sync.Mutex
	files  []*os.File
	closed bool
}

const spareFiles = 24

// fill replenishes the reserve, as far as descriptors are available.
func (s *spares) fill() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for !s.closed && len(s.files) < spareFiles {
		f, err := os.Open(os.DevNull)
		if err != nil {
			return
		}
		s.files = append(s.files, f)
	}
}

// releaseOne closes one spare descriptor, and reports whether there was one.
func (s *spares) releaseOne() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.files) == 0 {
		return false
	}
	last := len(s.files) - 1
	_ = s.files[last].Close() // nothing was written
	s.files = s.files[:last]
	return true
}

func (s *spares) close() {
	if s == nil {
		return
	}
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	for s.releaseOne() {
	}
}

// open runs an operation that opens a file. Each time the operation fails for lack of file descriptors, open releases a
// spare descriptor and retries. One retry may not be enough, because another goroutine can take the released descriptor
// first.
func (d *disk) open(operation func() (vfs.File, error)) (vfs.File, error) {
	for {
		f, err := operation()
		if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) || !d.spares.releaseOne() {
			return f, err
		}
	}
}
