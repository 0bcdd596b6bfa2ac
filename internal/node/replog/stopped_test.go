package replog

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// stoppedGroup returns shard 0 of a directory, and the contents of its snapshot.
func stoppedGroup(t *testing.T, dir string) (g *StoredGroup, snapshot []byte, err error) {
	t.Helper()
	s, err := OpenStopped(dir)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if g, err = s.Group(0); err != nil {
		return nil, nil, err
	}
	r, err := g.OpenSnapshot()
	if err != nil || r == nil {
		return g, nil, err
	}
	snapshot, err = io.ReadAll(r)
	return g, snapshot, errors.Join(err, r.Close())
}

// snapshotted returns a directory whose snapshot ends with the entry "covered". The entries "first" and "second" follow.
func snapshotted(t *testing.T) string {
	t.Helper()
	dir := made(t, 20)
	cfg := config(dir, newRecorder())
	cfg.TrailingEntries = 2
	l := open(t, cfg)
	lead(t, l.Group(0))
	mustPropose(t, l.Group(0), "covered")
	if err := l.Snapshot(0); err != nil {
		t.Fatal(err)
	}
	mustPropose(t, l.Group(0), "first")
	mustPropose(t, l.Group(0), "second")
	closeLog(t, l)
	return dir
}

func TestStoppedGroupHasTheEntriesAfterItsSnapshot(t *testing.T) {
	g, snapshot, err := stoppedGroup(t, snapshotted(t))
	if err != nil {
		t.Fatal(err)
	}
	var entries []string
	for _, e := range g.Entries {
		entries = append(entries, string(e.Data))
	}
	if !slices.Equal(entries, []string{"first", "second"}) || g.LastIndex != g.Entries[1].Index || len(g.Voters) != 1 {
		t.Errorf("the entries are %q, up to %d, and the voters %q", entries, g.LastIndex, g.Voters)
	}
	if text := string(snapshot); !strings.Contains(text, "covered") || strings.Contains(text, "first") {
		t.Errorf("the snapshot is %q", text)
	}
}

func TestStoppedGroupFindsContradictingLogs(t *testing.T) {
	// group builds a replica from a string. Each word is an entry: its term, and then its data. The snapshot covers the
	// entries before the "|".
	group := func(log string) *StoredGroup {
		g := &StoredGroup{}
		for word := range strings.FieldsSeq(log) {
			if word == "|" {
				g.snapshot.Index, g.snapshot.Term, g.Entries, g.terms = g.LastIndex, g.LastTerm, nil, nil
			} else if err := g.add(&raft.Log{Index: g.LastIndex + 1, Term: uint64(word[0] - '0'), Data: []byte(word[1:])}); err != nil {
				t.Fatal(err)
			}
		}
		return g
	}
	for name, c := range map[string]struct {
		elected, other string
		want           uint64
	}{
		"a prefix":                       {"1a 1b 2c", "1a 1b", 0},
		"a prefix of a snapshot":         {"1a 1b 2c |", "1a | 1b", 0},
		"a snapshot of a prefix":         {"1a 1b 2c", "1a 1b |", 0},
		"a tail that was overwritten":    {"1a 2c", "1a 1b 1d", 0},
		"other data in the same term":    {"1a 1b 2c", "1a | 1x", 2},
		"a snapshot that is overwritten": {"1a 2c 2d", "1a 1b |", 2},
		"a snapshot beyond the log":      {"1a 2c", "1a 1b 1d |", 3},
	} {
		if got := group(c.elected).Contradicts(group(c.other)); got != c.want {
			t.Errorf("%s: contradicts at entry %d, want %d", name, got, c.want)
		}
	}
}

// The guide tells operators to leave out a directory that is reported as damaged.
func TestStoppedRejectsDamagedDirectories(t *testing.T) {
	dir := snapshotted(t)
	rejects := func(what, file string, damage func(path string)) {
		t.Helper()
		bad := copyDir(t, dir)
		damage(theFile(t, bad, file))
		_, _, err := stoppedGroup(t, bad)
		if rejected, ok := errors.AsType[*DirError](err); !ok || !errors.Is(err, ErrDamaged) || rejected.Hint != stoppedDamagedHint {
			t.Errorf("%s %s: %v", file, what, err)
		}
	}
	edit := func(change func([]byte) []byte) func(string) {
		return func(path string) {
			content, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			write(t, path, change(content))
		}
	}
	flip := func(at func([]byte) int) func(string) {
		return edit(func(b []byte) []byte {
			b[at(b)] ^= 1
			return b
		})
	}
	snapshot, wal := filepath.Join(snapshotsDir, "0", "*"+snapSuffix), filepath.Join(dbName, "*.log")
	for _, file := range []string{floorName, dbName, snapshotsDir, snapshot, wal} {
		rejects("is missing", file, func(path string) {
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}
		})
	}
	for _, file := range []string{identityName, snapshot, wal} {
		rejects("is cut short", file, edit(func(b []byte) []byte { return b[:20] }))
	}
	for _, file := range []string{snapshot, wal} {
		rejects("has a flipped bit", file, flip(func(b []byte) int { return strings.Index(string(b), "covered") }))
	}
}
