package replog

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// volume simulates a small disk that holds the files under one directory.
type volume struct {
	vfs.FS
	dir  string
	size uint64
}

func (v *volume) used() (bytes uint64) {
	_ = filepath.Walk(v.dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() { // the log may delete a file during the walk
			bytes += uint64(info.Sys().(*syscall.Stat_t).Blocks) * 512
		}
		return nil
	})
	return bytes
}

func (v *volume) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: v.size - min(v.size, v.used())}, nil
}

// forget discards the recorded data but keeps track of the order.
func (r *recorder) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.data = nil
}

// A read error stops the log as a write error does, instead of causing a panic in the library.
func TestReadErrorsAreFatal(t *testing.T) {
	mem := vfs.NewMem()
	var armed atomic.Bool
	cfg := config("data", newRecorder())
	cfg.FS = errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if armed.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsRead && strings.HasSuffix(op.Path, ".sst") {
			return errorfs.ErrInjected
		}
		return nil
	}))
	cfg.MemTableBytes = 1 << 20
	l := open(t, cfg)
	lead(t, l.Group(0))
	for range 20 { // more than the database's cache holds
		mustPropose(t, l.Group(0), strings.Repeat("x", 1<<20))
	}
	closeLog(t, l)

	f := make(fatal, 1)
	cfg.OnFatal, cfg.noEarlyElection, cfg.ElectionTimeoutMs = f.hook, true, 200 // the node reads its entries once it is the leader
	cfg.Machines = []Machine{newRecorder()}
	l = open(t, cfg)
	armed.Store(true)
	if err := f.wait(t); !errors.Is(err, errorfs.ErrInjected) && !strings.Contains(err.Error(), errorfs.ErrInjected.Error()) {
		t.Errorf("OnFatal received %v, want the injected error", err)
	}
	if err := l.Close(); err == nil {
		t.Error("Close did not report the failure")
	}
}

const fewVariable = "REPLOG_TEST_FEW_FILES"

// writeWithoutFiles runs in a child process that has exhausted its file descriptors. The exit
// status is 0 if the log keeps working.
func writeWithoutFiles(dir string) int {
	limit := syscall.Rlimit{Cur: 200, Max: 200}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		fmt.Println(err)
		return 1
	}
	failed := make(fatal, 1)
	cfg := config(dir, newRecorder())
	cfg.OnFatal, cfg.MemTableBytes, cfg.SnapshotAfterBytes = failed.hook, 256<<10, 300<<10
	l, err := Open(cfg)
	if err != nil {
		fmt.Println(err)
		return 1
	}
	stop, done := make(chan struct{}), make(chan struct{})
	go func() { // takes each freed descriptor immediately, like an accept loop
		defer close(done)
		var taken []*os.File
		for {
			if f, err := os.Open(os.DevNull); err == nil {
				taken = append(taken, f)
				continue
			}
			select {
			case <-time.After(time.Millisecond):
			case <-stop:
				for _, f := range taken {
					_ = f.Close()
				}
				return
			}
		}
	}()
	for !(<-l.Group(0).Leadership()).Leading { //nolint:revive // waits
	}
	for i := range 300 {
		if err := propose(l.Group(0), fmt.Sprintf("%d%010000d", i, 0)); err != nil {
			fmt.Println("entry", i, err)
			return 1
		}
	}
	close(stop)
	<-done
	if err := l.Close(); err != nil {
		fmt.Println(err)
		return 1
	}
	return 0
}

func TestLogSurvivesDescriptorExhaustion(t *testing.T) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), fewVariable+"="+filepath.Join(t.TempDir(), "data"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%.2000s", err, out)
	}
}
