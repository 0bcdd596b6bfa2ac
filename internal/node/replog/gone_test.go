package replog

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// deleteInUse deletes a directory in which the log may be creating a file.
func deleteInUse(dir string) error {
	for {
		if err := os.RemoveAll(dir); !errors.Is(err, syscall.ENOTEMPTY) {
			return err
		}
	}
}

func TestLogStopsWithoutExitingWhenItsFilesAreGone(t *testing.T) {
	for name, fault := range map[string]func(l *Log, dir string) error{
		"deleted":     func(_ *Log, dir string) error { return deleteInUse(dir) },
		"moved":       func(_ *Log, dir string) error { return os.Rename(dir, dir+".old") },
		"no identity": func(_ *Log, dir string) error { return os.Remove(filepath.Join(dir, identityName)) },
		"no WAL":      func(l *Log, _ string) error { return os.Remove(l.disk.wal.Load().path) },
		"replaced WAL": func(l *Log, dir string) error {
			return os.Rename(filepath.Join(dir, floorName), l.disk.wal.Load().path)
		},
		"a snapshot notices first": func(l *Log, dir string) error {
			err := deleteInUse(dir)
			_ = l.Snapshot(0)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config(filepath.Join(t.TempDir(), "data"), newRecorder())
			cfg.OnFatal = func(err error) { t.Errorf("the process would exit: %v", err) }
			l := open(t, cfg)
			lead(t, l.Group(0))
			mustPropose(t, l.Group(0), "before")
			if err := fault(l, cfg.Dir); err != nil {
				t.Fatal(err)
			}
			select {
			case now := <-l.Group(0).Leadership():
				if now.Leading || !l.DirectoryGone() {
					t.Errorf("leadership %+v, failure %v", now, l.Err())
				}
			case <-time.After(time.Minute):
				t.Error("the node still leads")
			}
			if err := propose(l.Group(0), "after"); !errors.Is(err, ErrNotAppended) {
				t.Errorf("a proposal: %v", err)
			}
			if err := l.Group(0).Transfer("other"); !errors.Is(err, ErrDirectoryGone) {
				t.Errorf("a transfer: %v", err)
			}
			if err := l.Close(); !errors.Is(err, ErrDirectoryGone) {
				t.Errorf("close: %v", err)
			}
		})
	}
}

func TestRetiredWALFilesAreNotMissed(t *testing.T) {
	l := open(t, config(t.TempDir(), newRecorder()))
	defer closeLog(t, l)
	lead(t, l.Group(0))
	for range 2 * memTables {
		mustPropose(t, l.Group(0), "entry")
		if err := errors.Join(l.db.flush(), l.disk.checkDirectory()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLogOutlivesThePathThatLedToIt(t *testing.T) {
	for _, dir := range []string{"link", "../../data", "ROOT/current/link"} {
		t.Run(dir, func(t *testing.T) {
			root := t.TempDir()
			data, release, current := filepath.Join(root, "data"), filepath.Join(root, "releases", "1"), filepath.Join(root, "current")
			if err := errors.Join(os.Mkdir(data, dirMode), os.MkdirAll(release, dirMode),
				os.Symlink(release, current), os.Symlink(data, filepath.Join(release, "link"))); err != nil {
				t.Fatal(err)
			}
			t.Chdir(current)
			l := open(t, config(strings.Replace(dir, "ROOT", root, 1), newRecorder()))
			defer closeLog(t, l)
			lead(t, l.Group(0))
			t.Chdir(root)
			if err := errors.Join(os.RemoveAll(release), l.disk.checkDirectory()); err != nil {
				t.Fatal(err)
			}
			mustPropose(t, l.Group(0), "entry")
			if err := errors.Join(l.db.flush(), l.Snapshot(0)); err != nil {
				t.Fatal(err)
			}
		})
	}
}
