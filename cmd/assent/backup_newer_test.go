package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/backup"
)

// newerBackup returns an intact backup of two shards whose snapshots have an unknown version.
func newerBackup(t *testing.T) []byte {
	t.Helper()
	var file bytes.Buffer
	w, err := backup.NewWriter(&file, backup.Header{Cluster: strings.Repeat("ab", 16), Incarnation: 1, Shards: 2})
	if err != nil {
		t.Fatal(err)
	}
	snapshot := []byte{200, 1, 2, 3}
	for range 2 {
		if err := w.Part(int64(len(snapshot)), func(put func([]byte) error) error { return put(snapshot) }); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func TestBackupInANewerFormatIsKept(t *testing.T) {
	served, file := newerBackup(t), filepath.Join(t.TempDir(), "new.backup")
	_, url := startFake(t, response{200, string(served)})
	operator{t, url}.says("backup --out "+file, exitOK, "newer version")
	if stored, err := os.ReadFile(file); err != nil || !bytes.Equal(stored, served) {
		t.Errorf("stored %d of %d bytes: %v", len(stored), len(served), err)
	}
	if code, _, said := assent(t, "", "restore", "--check", "--from", file); code != exitFailed || !strings.Contains(said, "is intact") {
		t.Errorf("restore --check: exit code %d, %q; want a failure that calls the file intact", code, said)
	}
}

func TestDamagedBackupInANewerFormatIsDiscarded(t *testing.T) {
	served, dir := newerBackup(t), t.TempDir()
	_, url := startFake(t, response{200, string(served[:len(served)-50])}) // within the second shard
	operator{t, url}.says("backup --dir "+dir, exitUnknown, "truncated")
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("files = %v, error = %v; want none", files, err)
	}
}
