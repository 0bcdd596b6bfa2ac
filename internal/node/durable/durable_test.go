package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func onSyncDir(t *testing.T, f func(dir string) error) {
	original := syncDir
	t.Cleanup(func() { syncDir = original })
	syncDir = f
}

// contents returns "name=content" for each file in dir.
func contents(t *testing.T, dir string) (files []string) {
	for _, e := range testkit.Value(os.ReadDir(dir))(t) {
		files = append(files, e.Name()+"="+string(testkit.Value(os.ReadFile(filepath.Join(dir, e.Name())))(t)))
	}
	return files
}

func wantContents(t *testing.T, dir string, want ...string) {
	t.Helper()
	if got := contents(t, dir); !slices.Equal(got, want) {
		t.Errorf("the directory has %q, want %q", got, want)
	}
}

func TestCommitSyncsTheDirectoryAfterAllRenames(t *testing.T) {
	dir := t.TempDir()
	var drafts []*Draft
	for _, name := range []string{"cert", "key"} {
		d := &Draft{File: testkit.Value(os.Create(filepath.Join(dir, name+".new")))(t), Target: filepath.Join(dir, name)}
		testkit.Value(d.WriteString("new"))(t)
		drafts = append(drafts, d)
	}
	var synced []string
	onSyncDir(t, func(dir string) error {
		synced = append(synced, contents(t, dir)...)
		return nil
	})
	testkit.NoError(t, Commit(drafts...))
	if want := []string{"cert=new", "key=new"}; !slices.Equal(synced, want) {
		t.Errorf("synced %q, want %q", synced, want)
	}
	// The temporary name now belongs to the next writer.
	testkit.NoError(t, os.WriteFile(drafts[0].Name(), []byte("next"), 0o600))
	drafts[0].Discard()
	wantContents(t, dir, "cert=new", "cert.new=next", "key=new")
}

func TestReplaceIsAllOrNothing(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "a")
	testkit.NoError(t, os.WriteFile(name+TemporarySuffix, []byte("left by a crash"), 0o644))
	testkit.NoError(t, WriteFile(name, []byte("old")))
	if mode := testkit.Value(os.Stat(name))(t).Mode(); mode != 0o600 {
		t.Errorf("the mode is %v", mode)
	}
	err := Replace(name, func(f *os.File) error {
		testkit.Value(f.WriteString("half"))(t)
		return syscall.ENOSPC
	})
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("error = %v", err)
	}
	wantContents(t, dir, "a=old")
}

func TestOnlyRealErrorsOfADirectoryFailAWrite(t *testing.T) {
	for errno, fails := range map[syscall.Errno]bool{
		syscall.EINVAL: false, syscall.ENOTSUP: false, syscall.ENOSYS: false, syscall.EBADF: false, syscall.EACCES: false,
		syscall.EIO: true, syscall.ENOSPC: true, syscall.EROFS: true,
	} {
		onSyncDir(t, func(dir string) error { return &fs.PathError{Op: "sync", Path: dir, Err: errno} })
		if err := WriteFile(filepath.Join(t.TempDir(), "a"), nil); (err != nil) != fails {
			t.Errorf("%v: error = %v", errno, err)
		}
	}
}

func TestNewDirectoriesAndMovesAreSynced(t *testing.T) {
	top := t.TempDir()
	middle, bottom := filepath.Join(top, "a"), filepath.Join(top, "a", "b")
	var synced []string
	onSyncDir(t, func(dir string) error {
		synced = append(synced, dir)
		return nil
	})
	testkit.NoError(t, MkdirAll(bottom, 0o700))
	testkit.NoError(t, MkdirAll(bottom, 0o700))
	testkit.NoError(t, os.WriteFile(filepath.Join(top, "file"), nil, 0o600))
	testkit.NoError(t, Move(filepath.Join(top, "file"), filepath.Join(bottom, "file")))
	if want := []string{middle, top, bottom, top}; !slices.Equal(synced, want) {
		t.Errorf("synced %q, want %q", synced, want)
	}
}
