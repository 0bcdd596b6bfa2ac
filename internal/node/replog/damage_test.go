package replog

import (
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// killed returns a directory as a killed process would leave it: all acknowledged entries are
// written, but nothing is closed. The first entries are large.
func killed(t *testing.T, large, small int) (dir string, want []string) {
	t.Helper()
	live := filepath.Join(t.TempDir(), "live")
	m := newRecorder()
	l := open(t, config(live, m))
	lead(t, l.Group(0))
	for i := range large {
		mustPropose(t, l.Group(0), fmt.Sprintf("%d%s", i, strings.Repeat("L", 50_000)))
	}
	for _, d := range numbered(0, small) {
		mustPropose(t, l.Group(0), d)
	}
	dir = copyDir(t, live)
	want = m.stream()
	closeLog(t, l)
	return dir, want
}

func copyDir(t *testing.T, from string) string {
	t.Helper()
	for {
		to := filepath.Join(t.TempDir(), "copy")
		err := os.CopyFS(to, os.DirFS(from))
		if errors.Is(err, os.ErrNotExist) {
			continue // the running database has just removed an old file
		}
		if err != nil {
			t.Fatal(err)
		}
		return to
	}
}

// theFile returns the one file that matches, or the last of several.
func theFile(t *testing.T, dir, pattern string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) == 0 {
		t.Fatalf("no file %s in %s: %v", pattern, dir, err)
	}
	slices.Sort(names)
	return names[len(names)-1]
}

func walNumber(t *testing.T, name string) uint32 {
	t.Helper()
	n, err := strconv.ParseUint(strings.TrimSuffix(filepath.Base(name), ".log"), 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	return uint32(n)
}

func nonceOf(t *testing.T, dir string) (nonce [nonceBytes]byte) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, identityName))
	if err != nil {
		t.Fatal(err)
	}
	id, err := decodeIdentity(content)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := hex.Decode(nonce[:], []byte(id.Nonce)); err != nil {
		t.Fatal(err)
	}
	return nonce
}

// opens opens a directory and returns its last index, or the error from Open.
func opens(t *testing.T, dir string) (last uint64, err error) {
	t.Helper()
	cfg := config(dir, newRecorder())
	cfg.ElectionTimeoutMs, cfg.noEarlyElection = 600_000, true // so that it appends no entries of its own
	cfg.OnFatal = func(error) {}
	l, err := Open(cfg)
	if err != nil {
		return 0, err
	}
	last = l.Group(0).Stats().LastIndex
	closeLog(t, l)
	return last, nil
}

func write(t *testing.T, name string, content []byte) {
	t.Helper()
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// lastRecord returns the start and end offsets of the last record in a write-ahead file.
func lastRecord(t *testing.T, b []byte, num uint32) (from, to int) {
	t.Helper()
	for off := 0; ; {
		off = skipPadding(b, off)
		c, ok := walChunkAt(b, off, num)
		if !ok {
			return from, to
		}
		if c.position <= 1 {
			from = off
		}
		off = c.end
		to = off
	}
}

// A record is readable at any distance from the end of a block, even if the remaining space
// fits no chunk or only an empty one.
func TestRecordsAtBlockEndsAreReadable(t *testing.T) {
	mem := vfs.NewMem()
	options := func() *pebble.Options {
		return &pebble.Options{FS: mem, FormatMajorVersion: pebble.FormatWALSyncChunks, MemTableSize: 8 << 20, Logger: dbLogger{logger: quiet(), fail: func(err error) { t.Error(err) }}}
	}
	for range 2 { // only the second write-ahead file uses the format
		db, err := pebble.Open("db", options())
		if err != nil {
			t.Fatal(err)
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
	}
	db, err := pebble.Open("db", options())
	if err != nil {
		t.Fatal(err)
	}
	names, err := mem.List("db")
	if err != nil {
		t.Fatal(err)
	}
	names = slices.DeleteFunc(names, func(n string) bool { return !strings.HasSuffix(n, ".log") })
	name := slices.Max(names)
	content := func() []byte {
		b, err := readWhole(mem, "db/"+name)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	records := 0
	for left := range 64 {
		at := len(content())
		fill := walBlock - at%walBlock - left - walHeaderSync - batchHeader - 1 - 3
		if fill < 0 {
			fill += walBlock - walHeaderSync // in the next block, after another header
		}
		if err := db.LogData(make([]byte, fill), pebble.Sync); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := db.Set([]byte("key"), []byte("value"), pebble.Sync); err != nil {
				t.Fatal(err)
			}
			records++
		}
		b := content()
		got, err := checkWAL(b, walNumber(t, name), [nonceBytes]byte{1})
		if err != nil || got.records != records || len(trimZeros(b[got.offset:])) != 0 {
			t.Errorf("%d bytes left in a block: %+v of %d bytes, %v, want %d records", left, got, len(b), err, records)
		}
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

// Open must detect bit flips too. This targets the header fields, because flipping a log
// number's lowest bit turns the header into an end marker.
func TestOpenRejectsFlippedByte(t *testing.T) {
	dir, want := killed(t, 3, 60)
	name := theFile(t, dir, dbName+"/*.log")
	sound, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	num := walNumber(t, name)
	from, to := lastRecord(t, sound, num)
	full, err := opens(t, copyDir(t, dir))
	if err != nil || full < uint64(len(want)) {
		t.Fatalf("the intact directory: %d entries, %v", full, err)
	}
	offsets := []int{0, 4, 5, 6, 7, 11, 18, 19, 40, from - 1}
	for i := 100; i < from; i += from / 12 {
		offsets = append(offsets, i)
	}
	for off := 0; off < from; { // every field of one header in the middle
		c, _ := walChunkAt(sound, off, num)
		if c.end > from/2 {
			offsets = append(offsets, off, off+4, off+5, off+6, off+7, off+8, off+11)
			break
		}
		off = skipPadding(sound, c.end)
	}
	found := 0
	for _, off := range offsets {
		for _, mask := range []byte{1, 0x80} {
			bad := copyDir(t, dir)
			content := slices.Clone(sound)
			content[off] ^= mask
			write(t, filepath.Join(bad, dbName, filepath.Base(name)), content)
			last, err := opens(t, bad)
			switch {
			case errors.Is(err, ErrDamaged):
				found++
			case err != nil:
				t.Errorf("offset %d: %v, want %v", off, err, ErrDamaged)
			case last < full:
				t.Errorf("offset %d: %d entries of %d were silently lost", off, full-last, full)
			}
		}
	}
	if found < len(offsets) {
		t.Errorf("only %d of %d flips were detected", found, 2*len(offsets))
	}
	// A torn tail is truncated.
	for _, cut := range []int{from, from + 1, from + 7, from + 19, (from + to) / 2, to - 1} {
		for _, ahead := range []int{0, zerosAhead} {
			torn := copyDir(t, dir)
			write(t, filepath.Join(torn, dbName, filepath.Base(name)), slices.Concat(sound[:cut], make([]byte, ahead)))
			if last, err := opens(t, torn); err != nil || last != full-1 {
				t.Errorf("cut at %d: %d entries, %v, want %d", cut, last, err, full-1)
			}
			if last, err := opens(t, torn); err != nil || last != full-1 {
				t.Errorf("cut at %d, second start: %d entries, %v, want %d", cut, last, err, full-1)
			}
		}
	}
}

// A write-ahead file whose very first record is torn must not stop a later start.
func TestTornFirstRecordDoesNotPreventStartup(t *testing.T) {
	live := made(t, 5)
	floor, err := os.ReadFile(filepath.Join(live, floorName))
	if err != nil {
		t.Fatal(err)
	}
	l := open(t, config(live, newRecorder())) // a fresh write-ahead file
	lead(t, l.Group(0))
	mustPropose(t, l.Group(0), "lost")
	dir := copyDir(t, live)
	write(t, filepath.Join(dir, floorName), floor) // as if power failed before the floor was raised in the background
	had := l.Group(0).Stats().LastIndex
	closeLog(t, l)
	name := theFile(t, dir, dbName+"/*.log")
	sound, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	write(t, name, sound[:10])
	for range 3 {
		// Two entries are lost with the torn file: the no-op and the proposal that followed the last start.
		if last, err := opens(t, dir); err != nil || last != had-2 {
			t.Fatalf("%d entries, %v, want %d", last, err, had-2)
		}
	}
}

// After a clean Close nothing may be missing at all.
func TestDamageAfterCleanCloseIsDetected(t *testing.T) {
	dir := made(t, 50)
	full, err := opens(t, copyDir(t, dir))
	if err != nil {
		t.Fatal(err)
	}
	hit := func(what, pattern string, step int) {
		name := theFile(t, dir, pattern)
		sound, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		rel, err := filepath.Rel(dir, name)
		if err != nil {
			t.Fatal(err)
		}
		found, used := 0, len(sound)
		if isWAL(name) { // include the start of the preallocated zeros
			used = min(used, len(trimZeros(sound))+2*step)
		}
		for i := 0; i < used; i += step {
			bad := copyDir(t, dir)
			content := slices.Clone(sound)
			content[i] ^= 1 << (i % 8)
			write(t, filepath.Join(bad, rel), content)
			last, err := opens(t, bad)
			switch {
			case errors.Is(err, ErrDamaged):
				found++
			case err != nil:
				t.Errorf("%s, offset %d: %v, want %v", what, i, err, ErrDamaged)
			case last < full:
				t.Errorf("%s, offset %d of %d: %d of %d entries were silently lost", what, i, len(sound), full-last, full)
			}
		}
		if found == 0 {
			t.Errorf("%s: no flip was detected", what)
		}
		t.Logf("%s: %d of %d flips detected, the others harmless", what, found, (used+step-1)/step)
		for _, size := range []int{0, used / 3, len(trimZeros(sound)) - 1, len(sound) - 1} {
			cut := copyDir(t, dir)
			write(t, filepath.Join(cut, rel), sound[:size])
			if last, err := opens(t, cut); err == nil && last < full {
				t.Errorf("%s cut to %d bytes: %d of %d entries were silently lost", what, size, full-last, full)
			}
		}
	}
	hit("write-ahead file", dbName+"/*.log", 211)
	hit("floor", floorName, 1)
	// A second start flushes the entries to a table and records that in the manifest.
	if _, err := opens(t, dir); err != nil {
		t.Fatal(err)
	}
	hit("manifest", dbName+"/MANIFEST-*", 5)
	hit("table", dbName+"/*.sst", 41)
}

// Truncation at a record boundary is detected only after opening the database, which rewrites
// its files. The original files must be preserved.
func TestLostTailIsRejectedAndOriginalsKept(t *testing.T) {
	dir := made(t, 50)
	name := theFile(t, dir, dbName+"/*.log")
	sound, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	num := walNumber(t, name)
	boundary := 0
	for off := 0; off < len(trimZeros(sound))/2; {
		c, ok := walChunkAt(sound, off, num)
		if !ok {
			t.Fatalf("no chunk at %d", off)
		}
		off = skipPadding(sound, c.end)
		boundary = off
	}
	write(t, name, sound[:boundary])
	for range 2 { // the second start must not replace what the first one kept
		if _, err := opens(t, dir); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), originalsName) || strings.Contains(err.Error(), "nothing was changed") {
			t.Fatalf("error = %v, want ErrDamaged with the location of the originals", err)
		}
		kept, err := os.ReadFile(filepath.Join(dir, originalsName, filepath.Base(name)))
		if err != nil || string(kept) != string(sound[:boundary]) {
			t.Fatalf("%d bytes of %d are kept, %v", len(kept), boundary, err)
		}
	}
	whole := made(t, 3)
	if _, err := opens(t, whole); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(whole, originalsName)); !os.IsNotExist(err) {
		t.Errorf("links are left in an intact directory: %v", err)
	}
}

func TestOpenRejectsMissingFilesAndDamagedSnapshots(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	cfg := config(dir, newRecorder())
	cfg.TrailingEntries = 5
	l := open(t, cfg)
	lead(t, l.Group(0))
	for _, d := range numbered(0, 50) {
		mustPropose(t, l.Group(0), d)
	}
	if err := l.Snapshot(0); err != nil {
		t.Fatal(err)
	}
	closeLog(t, l)
	snapshot := theFile(t, dir, snapshotsDir+"/0/*"+snapSuffix)
	rel, err := filepath.Rel(dir, snapshot)
	if err != nil {
		t.Fatal(err)
	}
	for _, missing := range []string{floorName, dbName, snapshotsDir, rel} {
		bad := copyDir(t, dir)
		if err := os.RemoveAll(filepath.Join(bad, missing)); err != nil {
			t.Fatal(err)
		}
		if _, err := opens(t, bad); !errors.Is(err, ErrDamaged) {
			t.Errorf("without %s: %v", missing, err)
		}
	}
	sound, err := os.ReadFile(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(sound); i += 31 {
		bad := copyDir(t, dir)
		content := slices.Clone(sound)
		content[i] ^= 1 << (i % 8)
		write(t, filepath.Join(bad, rel), content)
		if _, err := opens(t, bad); !errors.Is(err, ErrDamaged) {
			t.Errorf("snapshot, offset %d of %d: %v", i, len(sound), err)
		}
		write(t, filepath.Join(bad, rel), sound[:i])
		if _, err := opens(t, bad); !errors.Is(err, ErrDamaged) {
			t.Errorf("snapshot cut to %d of %d bytes: %v", i, len(sound), err)
		}
	}
	if _, err := opens(t, dir); err != nil {
		t.Errorf("the intact directory: %v", err)
	}
}

func TestDamagedSnapshotThatIsNeverLoadedStopsNothing(t *testing.T) {
	dir := snapshotted(t)
	damagedFile := theFile(t, dir, snapshotsDir+"/0/*"+snapSuffix)
	// run opens the log, calls meanwhile, and then truncates the log behind a new snapshot.
	run := func(meanwhile func()) {
		t.Helper()
		var logged strings.Builder
		cfg := config(dir, newRecorder())
		cfg.TrailingEntries, cfg.Logger = 1, slog.New(slog.NewTextHandler(&logged, nil))
		l := open(t, cfg)
		lead(t, l.Group(0))
		meanwhile()
		mustPropose(t, l.Group(0), "later")
		if err := l.RenewSnapshot(0); err != nil {
			t.Fatal(err)
		}
		if s := l.Group(0).Stats(); s.FirstIndex != s.LastIndex {
			t.Errorf("the log still has the entries %d to %d", s.FirstIndex, s.LastIndex)
		}
		closeLog(t, l)
		if !strings.Contains(logged.String(), filepath.Base(damagedFile)) {
			t.Errorf("the damage is not logged:\n%s", &logged)
		}
	}

	run(func() { write(t, damagedFile, nil) })
	if _, err := os.Stat(damagedFile); err != nil {
		t.Fatalf("the damaged file is one of the two newest snapshots: %v", err)
	}
	if _, snapshot, err := stoppedGroup(t, dir); err != nil || !strings.Contains(string(snapshot), "later") {
		t.Errorf("salvage reads the snapshot %q: %v", snapshot, err)
	}
	run(func() {})
	if _, err := os.Stat(damagedFile); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the damaged file is not deleted in its turn: %v", err)
	}
}
