//go:build integration

package replog

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type nearlyFull struct {
	vfs.FS
	free uint64
}

func (n nearlyFull) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: n.free}, nil
}

// Preallocation keeps most small appends from growing a write-ahead file, and never overwrites
// a record.
func TestPreallocationAvoidsGrowthAndKeepsRecords(t *testing.T) {
	const appends = 2000
	for name, c := range map[string]struct {
		old         int // size of the recycled file
		least, more int // each append has between least and least+more bytes
		minFree     uint64
		free        uint64 // reported free space; 0 uses the real value
		relieving   bool
		grows       [2]int // minimum and maximum number of size changes
	}{
		"new":              {least: 1, more: 1000, grows: [2]int{1, 5}},
		"old":              {least: 1, more: 1000, old: 4 << 20},
		"old, shorter":     {least: 1, more: 1000, old: 300 << 10, grows: [2]int{1, 4}},
		"mixed":            {least: 1, more: 2 * smallWrite, grows: [2]int{1, appends / 2}},
		"large writes":     {least: smallWrite + 1, more: 1000, grows: [2]int{appends, appends}},
		"no room":          {least: 1, more: 1000, minFree: 1 << 60, grows: [2]int{appends, appends}},
		"reclaiming space": {least: 1, more: 1000, relieving: true, grows: [2]int{appends, appends}},
		"no limit":         {least: 1, more: 1000, free: zerosAhead - 1, grows: [2]int{appends, appends}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			d := &disk{FS: vfs.Default, dir: dir, minFree: c.minFree, fail: func(err error) { t.Error(err) }, failure: func() error { return nil }, fsyncs: new(atomic.Uint64)}
			d.reclaiming.Store(c.relieving)
			if c.free > 0 {
				d.FS = nearlyFull{d.FS, c.free}
			}
			old, path := filepath.Join(dir, "000001.log"), filepath.Join(dir, "000002.log")
			write(t, old, bytes.Repeat([]byte{0xff}, c.old))
			f, err := d.ReuseForWrite(old, path, vfs.WriteCategoryUnspecified)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = f.Close() }()
			random := rand.New(rand.NewPCG(1, 2))
			var want []byte
			size, grown := int64(c.old), 0
			for i := range appends {
				record := bytes.Repeat([]byte{byte(1 + i%200)}, c.least+random.IntN(c.more))
				want = append(want, record...)
				if _, err := f.Write(record); err != nil {
					t.Fatal(err)
				}
				info, err := os.Stat(path)
				if err != nil {
					t.Fatal(err)
				}
				if info.Size() != size {
					size = info.Size()
					grown++
				}
			}
			if grown < c.grows[0] || grown > c.grows[1] {
				t.Errorf("the file grew %d times, want %d to %d", grown, c.grows[0], c.grows[1])
			}
			if got, err := os.ReadFile(path); err != nil || !bytes.HasPrefix(got, want) || len(got) > max(c.old, len(want)+zerosAhead) {
				t.Errorf("%d bytes, %v: they must begin with the %d that were written", len(got), err, len(want))
			}
		})
	}
}
