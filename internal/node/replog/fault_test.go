package replog

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// hookFS calls its before hook ahead of every mutating operation.
type hookFS struct {
	vfs.FS
	before func()
	mu     sync.Mutex
}

func (h *hookFS) hook() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.before()
}

func (h *hookFS) Unwrap() vfs.FS { return h.FS }

func (h *hookFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	h.hook()
	f, err := h.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	return &hookFile{File: f, hook: h.hook}, nil
}

func (h *hookFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	h.hook()
	f, err := h.FS.ReuseForWrite(oldname, newname, c)
	if err != nil {
		return nil, err
	}
	return &hookFile{File: f, hook: h.hook}, nil
}

func (h *hookFS) OpenDir(name string) (vfs.File, error) {
	f, err := h.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &hookFile{File: f, hook: h.hook}, nil
}

func (h *hookFS) Rename(a, b string) error { h.hook(); return h.FS.Rename(a, b) }

func (h *hookFS) Remove(a string) error { h.hook(); return h.FS.Remove(a) }

type hookFile struct {
	vfs.File
	hook func()
}

func (f *hookFile) Write(p []byte) (int, error) { f.hook(); return f.File.Write(p) }

func (f *hookFile) Sync() error { f.hook(); return f.File.Sync() }

func (f *hookFile) SyncData() error { f.hook(); return f.File.SyncData() }

// Any write or sync error stops the log immediately, and nothing more is acknowledged. After a
// restart on a healthy disk, all acknowledged entries are present.
func TestWriteErrorsAreFatal(t *testing.T) {
	for name, broken := range map[string]func(errorfs.Op) bool{
		"append write":   func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".log") },
		"append sync":    func(op errorfs.Op) bool { return isSync(op) && strings.HasSuffix(op.Path, ".log") },
		"zeros write":    func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileWriteAt && isWAL(op.Path) },
		"zeros stat":     func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileStat && isWAL(op.Path) },
		"snapshot write": func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".tmp") },
		"snapshot sync":  func(op errorfs.Op) bool { return isSync(op) && strings.HasSuffix(op.Path, snapTmpSuffix) },
		"table write":    func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst") },
		"table sync":     func(op errorfs.Op) bool { return isSync(op) && strings.HasSuffix(op.Path, ".sst") },
		"manifest write": func(op errorfs.Op) bool {
			return op.Kind == errorfs.OpFileWrite && strings.Contains(op.Path, "MANIFEST")
		},
		"manifest sync": func(op errorfs.Op) bool { return isSync(op) && strings.Contains(op.Path, "MANIFEST") },
		"disk full":     func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileWrite },
		"create":        func(op errorfs.Op) bool { return op.Kind == errorfs.OpCreate && !isWAL(op.Path) },
		"create WAL":    func(op errorfs.Op) bool { return op.Kind == errorfs.OpCreate && isWAL(op.Path) },

		"rotation sync":           func(op errorfs.Op) bool { return isSync(op) && isWAL(op.Path) && isRotating() },
		"rotation directory sync": func(op errorfs.Op) bool { return isSync(op) && !isWAL(op.Path) && isRotating() },
	} {
		t.Run(name, func(t *testing.T) {
			// A failed log that switches to a new WAL file blocks its append until the process exits.
			if os.Getenv(aloneVariable) == "" {
				runAlone(t)
				return
			}
			injected := error(errorfs.ErrInjected)
			if name == "disk full" {
				injected = syscall.ENOSPC
			}
			var armed atomic.Bool
			mem := vfs.NewCrashableMem()
			m := newRecorder()
			f := make(fatal, 1)
			cfg := config("data", m)
			cfg.OnFatal = f.hook
			cfg.MemTableBytes = 256 << 10
			cfg.SnapshotAfterBytes = 100 << 10
			cfg.TrailingEntries = 10
			cfg.CloseTimeoutMs = 200
			cfg.FS = errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if armed.Load() && broken(op) {
					return injected
				}
				return nil
			}))
			l := open(t, cfg)
			lead(t, l.Group(0))
			acknowledged := newTally()
			send := func(i int) error {
				outcome := make(chan error, 1)
				l.Group(0).Propose(fmt.Appendf(nil, "w/%d/%01000d", i, 0), func(err error) {
					acknowledged.add("w", i, err)
					outcome <- err
				})
				select {
				case err := <-outcome:
					return err
				case <-l.Failed():
					return l.Err()
				}
			}
			for i := range 20 {
				if err := send(i); err != nil {
					t.Fatal(err)
				}
			}
			armed.Store(true)
			var err error
			for i := 20; err == nil && i < 5000; i++ {
				err = send(i)
			}
			if err == nil {
				t.Fatal("5,000 proposals and no failure")
			}
			cause := f.wait(t)
			if !errors.Is(cause, injected) && !strings.Contains(cause.Error(), injected.Error()) {
				t.Errorf("OnFatal received %v, want the injected error", cause)
			}
			if errors.Is(err, ErrClosed) {
				t.Errorf("the failed proposal: %v", err)
			}
			armed.Store(false) // the disk works again, but the log must stay failed
			if _, err := l.disk.Create("data/again", vfs.WriteCategoryUnspecified); err == nil {
				t.Error("files are still created after the failure")
			}
			if err := l.disk.Remove("data/" + floorName); err == nil {
				t.Error("files are still removed after the failure")
			}
			before := l.Group(0).Stats().LastIndex
			for range 10 {
				if err := propose(l.Group(0), "late"); !errors.Is(err, ErrNotAppended) {
					t.Fatalf("a proposal after the failure: %v", err)
				}
			}
			if after := l.Group(0).Stats().LastIndex; after > before+1 { // one append may have been in flight
				t.Errorf("entries %d to %d were appended after the failure", before, after)
			}
			crashed := mem.CrashClone(vfs.CrashCloneCfg{})
			if err := l.Close(); err == nil {
				t.Error("Close did not report the failure")
			}
			m = newRecorder()
			cfg = config("data", m)
			cfg.FS = crashed
			l = open(t, cfg)
			lead(t, l.Group(0))
			mustPropose(t, l.Group(0), "probe/0")
			inOrder(t, m.stream(), acknowledged.copy(), nil)
			closeLog(t, l)
		})
	}
}

const aloneVariable = "REPLOG_TEST_ALONE"

// runAlone repeats a subtest in a child process, where it may leave goroutines behind.
func runAlone(t *testing.T) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=2m", "-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
	cmd.Env = append(os.Environ(), aloneVariable+"=1")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()+" ") {
		t.Errorf("%v\n%s", err, out)
	}
}

// isRotating reports whether Pebble has called the file system in order to switch to a new WAL file.
func isRotating() bool { return strings.Contains(string(debug.Stack()), "rotateWAL") }

func isSync(op errorfs.Op) bool {
	return op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
}

const failVariable = "REPLOG_TEST_FAIL_OPENING"

// openWithFailure runs in a child process. arg names a directory and the disk operation to
// fail. The exit status is 0 if Open reported the failure, 1 if it hid it, and 2 if it never
// reached that operation.
func openWithFailure(arg string) int {
	number, dir, _ := strings.Cut(arg, ":")
	at, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		return 1
	}
	var n atomic.Int64
	cfg := config(dir, newRecorder())
	cfg.ElectionTimeoutMs = 600_000
	cfg.OnFatal = func(error) {}
	cfg.FS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && op.Kind != errorfs.OpFilePreallocate &&
			op.Kind != errorfs.OpRemove && n.Add(1) == at {
			return errorfs.ErrInjected
		}
		return nil
	}))
	l, err := Open(cfg)
	switch {
	case err == nil && n.Load() >= at && l.Err() == nil:
		fmt.Println("change", at, "failed and nobody says so")
		return 1
	case err == nil:
		return 2
	case !errors.Is(err, errorfs.ErrInjected) && !strings.Contains(err.Error(), errorfs.ErrInjected.Error()):
		fmt.Println(err)
		return 1
	}
	return 0
}

// The database removes old files in the background. A removal that blocks after a write error
// during Open must be released when Open ends, because Close waits for it.
func TestBlockedDiskOperationsEndWithOpen(t *testing.T) {
	failed := errors.New("failed")
	d := &disk{FS: vfs.NewMem(), failure: func() error { return failed }}
	ended := make(chan struct{})
	d.opening.Store(&ended)
	removed := make(chan error, 1)
	go func() { removed <- d.Remove("old") }()
	select {
	case err := <-removed:
		t.Fatalf("the removal did not block: %v", err)
	case <-time.After(10 * time.Millisecond): // best effort: the removal may not have started yet
	}
	close(ended)
	if err := <-removed; !errors.Is(err, failed) {
		t.Errorf("%v, want %v", err, failed)
	}
}

// stallFS hangs syncs of data while gate is locked.
type stallFS struct {
	vfs.FS
	gate sync.RWMutex
}

func (s *stallFS) Unwrap() vfs.FS { return s.FS }

func (s *stallFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, c)
	return &stallFile{File: f, fs: s}, err
}

func (s *stallFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(oldname, newname, c)
	return &stallFile{File: f, fs: s}, err
}

type stallFile struct {
	vfs.File
	fs *stallFS
}

func (f *stallFile) SyncData() error {
	f.fs.gate.RLock()
	f.fs.gate.RUnlock() //nolint:staticcheck // only waits
	return f.File.SyncData()
}

func TestHungDiskIsFatal(t *testing.T) {
	disk := &stallFS{FS: vfs.NewMem()}
	f := make(fatal, 1)
	cfg := config("data", newRecorder())
	cfg.FS = disk
	cfg.OnFatal = f.hook
	cfg.AppendStallMs = 50
	cfg.CloseTimeoutMs = 50
	l := open(t, cfg)
	lead(t, l.Group(0))
	mustPropose(t, l.Group(0), "x")
	disk.gate.Lock()
	outcome := make(chan error, 1)
	l.Group(0).Propose([]byte("hangs"), func(err error) { outcome <- err })
	if err := f.wait(t); !errors.Is(err, ErrAppendStalled) {
		t.Errorf("OnFatal received %v, want ErrAppendStalled", err)
	}
	select {
	case <-l.Failed():
	case <-time.After(20 * time.Second):
		t.Error("the Failed channel was not closed")
	}
	if err := l.Err(); !errors.Is(err, ErrAppendStalled) {
		t.Errorf("Err is %v", err)
	}
	if err := l.Close(); !errors.Is(err, ErrAppendStalled) {
		t.Errorf("Close: %v", err)
	}
	if err := <-outcome; err == nil { // the proposal finishes although the disk still hangs
		t.Error("the hung append was acknowledged")
	}
	disk.gate.Unlock()
}

func TestStallWatchIgnoresProcessSuspension(t *testing.T) {
	const limit, second = 3 * time.Second, int64(time.Second)
	w := newStallWatch(limit, 2)
	at := func(now time.Duration) (stalled bool) {
		w.tick(now)
		_ = w.inFlightFor(1, 0)
		return w.inFlightFor(0, second) > limit
	}
	now := time.Second
	for ; now < 2*time.Second; now += w.interval {
		if at(now) {
			t.Fatal("a one-second write was reported as stalled")
		}
	}
	now += time.Hour // the process is stopped
	resumed := now
	for !at(now) {
		now += w.interval
	}
	if ran := now - resumed; ran < limit/4 || ran > limit {
		t.Errorf("stall reported %v after the process resumed, want between a quarter of the limit and the limit", ran)
	}
	w.tick(now + w.interval)
	if took := w.inFlightFor(0, int64(now)); took != 0 {
		t.Errorf("duration of a newly seen write = %v, want 0", took)
	}
}
