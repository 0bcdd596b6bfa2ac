package history

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/durable"
)

// A snapshot replaces the log entries from which records are written again after a crash. If the archive's directory cannot
// be written, the keys of those records go to key files in a spare directory, so that snapshots continue and bound the log.
// Such a file is an ordinary key file in all but its place: it is searched, merged and deleted like any other.

// spareDirName is the name of the spare directory in a node's data directory.
const spareDirName = "spare-keys"

func (s *Store) spareDir(shard uint32) string {
	return filepath.Join(s.cfg.Data, spareDirName, filepath.Base(s.dir), filepath.Base(s.shardDir(shard)))
}

// spareKeys makes the keys of all records durable that are not durable themselves, and frees the keys of the backlogs.
func (s *Store) spareKeys() error {
	for shard := range s.cfg.Shards {
		for _, run := range s.undurableKeys(shard) {
			if err := durable.MkdirAll(s.spareDir(shard), dirMode); err != nil {
				return err
			}
			if err := s.addKeysIn(s.spareDir(shard), shard, run.keyRange, slices.Clone(run.entries)); err != nil {
				return err
			}
		}
		s.backlogs[shard].keys = nil
	}
	return nil
}

// undurableKeys returns the keys of a shard's unsynced segments and of its backlog. It reads no file.
func (s *Store) undurableKeys(shard uint32) (runs []keyRun) {
	for _, g := range s.views[shard].Load().segments {
		if !g.synced {
			runs = append(runs, keyRun{g.keyRange(), g.entries})
		}
	}
	return slices.Concat(runs, s.backlogs[shard].keys, appendKeyRuns(nil, s.unspared(shard)))
}

// unspared returns the records of a shard's backlog that no key file covers yet.
func (s *Store) unspared(shard uint32) []queued {
	v := s.views[shard].Load()
	return slices.DeleteFunc(slices.Clone(s.backlogs[shard].records), func(q queued) bool { return v.hasKeyFile(q.Number, q.Number) })
}

func (s *Store) loadSpareKeys(shard uint32) {
	entries, err := os.ReadDir(s.spareDir(shard))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		s.report(err)
	}
	for _, e := range entries {
		switch path := filepath.Join(s.spareDir(shard), e.Name()); {
		case strings.HasSuffix(path, keysSuffix):
			s.loadKeyFile(shard, path)
		case strings.HasSuffix(path, durable.TemporarySuffix):
			_ = os.Remove(path) // a leftover that is never read
		}
	}
}
