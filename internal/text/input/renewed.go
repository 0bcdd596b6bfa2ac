package input

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	checkInterval   = 100 * time.Millisecond
	maxWatchedBytes = 64 << 20 // larger than the limit of any reader
)

// Renewed holds a value that is read from files, and reloads it when one of them changes. While the files
// cannot be read, for example after a certificate is renewed but before its key is, the last good value
// stays in effect. It starts no goroutine and is safe for concurrent use.
type Renewed[T any] struct {
	files  []string
	read   func() (T, error)
	failed func(error)
	value  atomic.Pointer[T]

	mu        sync.Mutex // held while the files are checked
	checkedAt time.Time
	digest    string // digest of the files just before the last read; empty if that read failed
	lastErr   error  // error of the last read
}

// Renew calls read immediately and returns its error, if any. Afterwards, read is called whenever one of the
// files has changed, and each new error is passed to failed once. Empty file names are ignored.
func Renew[T any](read func() (T, error), failed func(error), files ...string) (*Renewed[T], error) {
	return RenewDespite(nil, read, failed, files...)
}

// RenewDespite is Renew, except that the first read may fail with the tolerated error. That error goes
// to failed and to Trouble, and the value is what read returned with it until the files are corrected.
func RenewDespite[T any](tolerated error, read func() (T, error), failed func(error), files ...string) (*Renewed[T], error) {
	r := &Renewed[T]{files: files, read: read, failed: failed, digest: digestOf(files)}
	value, err := read()
	if err != nil {
		if !errors.Is(err, tolerated) {
			return nil, err
		}
		r.lastErr = err
		failed(err)
	}
	r.value.Store(&value)
	return r, nil
}

// Get returns the value, and checks the files at most every 100 ms. It is cheap enough for every request.
func (r *Renewed[T]) Get() T {
	if r.mu.TryLock() { // otherwise another goroutine is already checking
		defer r.mu.Unlock()
		if time.Since(r.checkedAt) >= checkInterval {
			r.checkLocked()
		}
	}
	return *r.value.Load()
}

// Fresh checks the files and returns the current value. Use it for a handshake, or before rejecting a caller.
func (r *Renewed[T]) Fresh() T {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkLocked()
	return *r.value.Load()
}

// Trouble returns the error that currently prevents reading the files, or nil.
func (r *Renewed[T]) Trouble() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkLocked()
	return r.lastErr
}

func (r *Renewed[T]) checkLocked() {
	r.checkedAt = time.Now()
	digest := digestOf(r.files)
	if digest == r.digest {
		return
	}
	value, err := r.read()
	if err == nil {
		r.digest, r.lastErr = digest, nil
		r.value.Store(&value)
		return
	}
	r.digest = ""
	if r.lastErr == nil || r.lastErr.Error() != err.Error() {
		r.lastErr = err
		r.failed(err)
	}
}

// digestOf hashes the contents and modes of the files. Modification times and sizes would miss a secret that
// is replaced within one clock tick.
func digestOf(files []string) string {
	h := sha256.New()
	for _, name := range files {
		if info, err := os.Stat(name); name == "" || err == nil && !info.Mode().IsRegular() {
			continue // a pipe can be read only once
		}
		f, err := open(name)
		if err != nil {
			continue
		}
		if info, err := f.Stat(); err == nil {
			fmt.Fprintln(h, name, info.Mode())
		}
		_, _ = io.Copy(h, io.LimitReader(f, maxWatchedBytes)) // the read function reports any error
		_ = f.Close()                                         // opened read-only
	}
	return string(h.Sum(nil))
}
