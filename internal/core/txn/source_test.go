package txn

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// inChunks returns a Source that reuses its buffer, and ends with the given error.
func inChunks(snapshot []byte, size int, end error) Source {
	buf := make([]byte, size)
	return func() ([]byte, error) {
		n := copy(buf, snapshot)
		snapshot = snapshot[n:]
		if n == 0 {
			return nil, end
		}
		return buf[:n], nil
	}
}

func TestEveryFormatIsReadInChunksOfAnySize(t *testing.T) {
	files, err := filepath.Glob("testdata/golden/snapshot-*.bin")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files: %v", len(files), err)
	}
	for _, file := range files {
		snapshot, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		shard, shards := uint32(snapshot[1]), uint32(snapshot[2])
		want, err := Restore(shard, shards, snapshot)
		if err != nil {
			t.Fatal(err)
		}
		for size := 1; size <= 64; size++ {
			if got, err := RestoreFrom(shard, shards, inChunks(snapshot, size, nil)); err != nil || got.Hash() != want.Hash() {
				t.Fatalf("%s differs in chunks of %d bytes: %v", file, size, err)
			}
		}
	}
}

func TestBrokenStreamYieldsNoState(t *testing.T) {
	snapshot := snapshotOf(ownedState(t))
	errChecksum := errors.New("wrong checksum")
	padded := append(bytes.Clone(snapshot), 0)
	for n := range len(padded) + 1 {
		if _, err := RestoreFrom(0, 1, inChunks(padded[:n], 7, nil)); errors.Is(err, ErrFormat) == (n == len(snapshot)) {
			t.Fatalf("the stream ends after %d of %d bytes: %v", n, len(snapshot), err)
		}
	}
	for n := range len(snapshot) + 1 {
		if _, err := RestoreFrom(0, 1, inChunks(snapshot[:n], 7, errChecksum)); !errors.Is(err, errChecksum) {
			t.Fatalf("the source fails after %d of %d bytes: %v", n, len(snapshot), err)
		}
	}
}

func TestRestoredTransactionsShareEqualActions(t *testing.T) {
	s, err := Restore(0, 1, snapshotOf(bulkyState(t, 2, 10)))
	if err != nil {
		t.Fatal(err)
	}
	if s.Get(testID(1)).Branches[0].Action != s.Get(testID(3)).Branches[0].Action {
		t.Error("each transaction has its own copy")
	}
}
