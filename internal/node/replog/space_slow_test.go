//go:build integration

package replog

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The log's own files must not keep the disk full and block transactions. It frees both
// preallocated files and entries that a snapshot covers.
func TestLowSpaceReclaimsLogFiles(t *testing.T) {
	const mib = 1 << 20
	dir := filepath.Join(t.TempDir(), "data")
	m := newRecorder()
	cfg := config(dir, m)
	v := &volume{FS: vfs.Default, dir: dir, size: 60 * mib}
	cfg.FS, cfg.MinFreeBytes = v, 40*mib
	cfg.MemTableBytes = 16 * mib // preallocates two files of 17.6 MiB
	l := open(t, cfg)
	defer closeLog(t, l)
	lead(t, l.Group(0))
	for round := range 3 { // a busy log runs low again immediately
		for i := range 400 {
			mustPropose(t, l.Group(0), fmt.Sprintf("%04d%s", i, strings.Repeat("x", mib/10)))
			m.forget()
		}
		if used := v.used(); used < 20*mib {
			t.Fatalf("only %d MiB are used, too little for this test", used/mib)
		}
		if l.LowSpace() {
			out, _ := exec.Command("du", "-a", dir).CombinedOutput()
			t.Fatalf("round %d: %d MiB are still used, with nothing kept\n%s", round, v.used()/mib, out)
		}
	}
	mustPropose(t, l.Group(0), "more")
	if used := v.used(); used > 20*mib {
		t.Errorf("%d MiB are used again by one entry", used/mib)
	}
	v.size = 30 * mib // other programs fill the disk
	if !l.LowSpace() {
		t.Error("LowSpace() = false, want true")
	}
}
