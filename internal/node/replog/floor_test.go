package replog

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// waitingLog opens a log that has yet to join a cluster, on a disk that simulates power loss.
func waitingLog(t *testing.T) (Config, *vfs.MemFS, *Log) {
	t.Helper()
	fs := vfs.NewCrashableMem()
	cfg := config("data", newRecorder())
	cfg.FS = fs
	cfg.Join, cfg.ClusterID = true, strings.Repeat("0", 32)
	return cfg, fs, open(t, cfg)
}

// afterPowerCut discards unsynced data and reopens the log.
func afterPowerCut(t *testing.T, cfg Config, fs *vfs.MemFS, l *Log) *Log {
	t.Helper()
	cfg.FS = fs.CrashClone(vfs.CrashCloneCfg{})
	closeLog(t, l)
	cfg.Machines = []Machine{newRecorder()}
	again := open(t, cfg)
	t.Cleanup(func() { closeLog(t, again) })
	return again
}

// A follower's entire log may be replaced, either by another leader's entries or by a snapshot
// with a lower index.
func TestReplacedLogReopensAfterPowerLoss(t *testing.T) {
	for name, replace := range map[string]func(*testing.T, *group){
		"by entries": func(t *testing.T, g *group) {
			if err := g.store.DeleteRange(1, 9); err != nil {
				t.Fatal(err)
			}
			if err := g.store.StoreLogs(entries(1, 2)); err != nil {
				t.Fatal(err)
			}
		},
		"by a snapshot": func(t *testing.T, g *group) {
			sink, err := g.snaps.Create(1, 5, 3, raft.Configuration{}, 1, nil)
			if err != nil {
				t.Fatal(err)
			}
			if err := sink.Close(); err != nil {
				t.Fatal(err)
			}
			if err := g.store.DeleteRange(1, 9); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, fs, l := waitingLog(t)
			if err := l.groups[0].store.StoreLogs(entries(1, 9)); err != nil {
				t.Fatal(err)
			}
			if err := l.writeFloor(); err != nil { // as after a flush
				t.Fatal(err)
			}
			replace(t, l.groups[0])
			afterPowerCut(t, cfg, fs, l)
		})
	}
}

// The Raft library writes a vote's term and then its candidate. If only the term survived a
// crash, the previous candidate would appear to hold the new vote, and would be granted it
// without a log check.
func TestVoteIsStoredAtomically(t *testing.T) {
	cfg, fs, l := waitingLog(t)
	vote := func(term uint64, candidate string) {
		t.Helper()
		if err := l.groups[0].store.SetUint64(keyVoteTerm, term); err != nil {
			t.Fatal(err)
		}
		if candidate == "" {
			return
		}
		if err := l.groups[0].store.Set(keyVoteFor, []byte(candidate)); err != nil {
			t.Fatal(err)
		}
	}
	told := func(term uint64, candidate string) {
		t.Helper()
		gotTerm, err1 := l.groups[0].store.GetUint64(keyVoteTerm)
		got, err2 := l.groups[0].store.Get(keyVoteFor)
		if gotTerm != term || string(got) != candidate || err1 != nil || err2 != nil {
			t.Errorf("voted in term %d for %q, want %d and %q; %v, %v", gotTerm, got, term, candidate, err1, err2)
		}
	}
	vote(5, "n2")
	vote(6, "n2") // vote for the same candidate in a later term
	told(6, "n2")
	vote(7, "")
	l = afterPowerCut(t, cfg, fs, l)
	told(6, "n2")
	vote(7, "n3")
	told(7, "n3")
}

// When the log starts after a snapshot, the term of the preceding entry is still available.
func TestTermOfEntryBeforeFirstIndexIsAvailable(t *testing.T) {
	_, _, l := waitingLog(t)
	defer closeLog(t, l)
	g := l.groups[0]
	sink, err := g.snaps.Create(1, 5, 4, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	if err := g.store.StoreLogs(entries(6, 9)); err != nil {
		t.Fatal(err)
	}
	var e raft.Log
	if err := g.store.GetLog(5, &e); err != nil || e.Index != 5 || e.Term != 4 {
		t.Errorf("entry = %+v, %v; want index 5 in term 4", e, err)
	}
	if err := g.store.GetLog(4, &e); !errors.Is(err, raft.ErrLogNotFound) {
		t.Error(err)
	}
}
