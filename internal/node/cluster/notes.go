package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/durable"
)

// Notes record events that happen on one node but must remain known after that node is gone: the time of the latest
// backup, and which members have diverged. Notes are not in the log, because no replica may be left that can append to it.
// Instead, every node gossips the notes in its status and saves them in a file. A running cluster only shows the
// notes to operators. Salvaging a backup also reads them (see DivergedMembers).

const notesFile = "notes.json"

// maxAhead is how far a backup's timestamp may be ahead of this node's clock. A later timestamp would
// hide the fact that backups have stopped.
const maxAhead = time.Hour

// noteStore holds this node's copy of the gossiped notes: the time of the latest backup, and which members have
// diverged.
type noteStore struct {
	writing sync.Mutex // guards the file; acquired before mu, which is never held during I/O
	mu      sync.Mutex
	notes   notes
}

func (b *noteStore) read() notes {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.notes
}

// merge merges received into the notes and reports whether the notes changed. Only current members are added to the
// list of diverged members, so that the list cannot grow without bound.
func (b *noteStore) merge(received notes, members []string, now time.Time) (changed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n, limit := &b.notes, now.Add(maxAhead)
	if received.Backup.Before(limit) && (received.Backup.After(n.Backup) || n.Backup.After(limit)) {
		n.Backup, changed = received.Backup, true
	}
	for _, m := range received.Diverged {
		if slices.Contains(members, m) && !slices.Contains(n.Diverged, m) {
			n.Diverged, changed = append(n.Diverged, m), true
		}
	}
	return changed
}

// openNotes loads the gossiped notes (latest backup, diverged members) that this node saved before its restart.
func (c *Cluster) openNotes(r *running) {
	var kept notes
	file := filepath.Join(c.cfg.Dir, notesFile)
	content, err := os.ReadFile(file)
	if err == nil {
		err = decode(content, &kept)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		c.log.Warn("cannot read the notes on backups and diverged nodes; they will be fetched from other nodes", "file", file, "error", err)
	}
	c.gossip.merge(kept, c.allMembers(r), time.Now())
}

// mergeNotes merges a backup time and a list of diverged members, from this node or a peer, into this node's notes. It
// saves the notes if they changed.
func (c *Cluster) mergeNotes(r *running, received notes) {
	if !c.gossip.merge(received, c.allMembers(r), time.Now()) {
		return
	}
	c.gossip.writing.Lock()
	defer c.gossip.writing.Unlock()
	if err := durable.WriteFile(filepath.Join(c.cfg.Dir, notesFile), encode(c.gossip.read())); err != nil {
		c.log.Warn("cannot save the notes on backups and diverged nodes for the next start", "error", err)
	}
}
