package cluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/replog"
	"github.com/assent-tx/assent/internal/txn"
)

// Some things that happen at one node must be known when it is gone. They are not in the log, to which
// a node that halts cannot add: every node tells them with its status, and keeps them in a file.
// They are for operators; nothing is decided by them.

const notesFile = "notes.json"

const (
	// maxAhead of this node's clock a backup may be. A later one would hide that none follows it.
	maxAhead = time.Hour
	// lastWordWithin bounds what a node that halts takes to tell why.
	lastWordWithin = 2 * time.Second
)

// notebook has this node's notes.
type notebook struct {
	writing sync.Mutex // the file; taken before mu, which never waits for the disk
	mu      sync.Mutex
	notes   notes
}

func (b *notebook) read() notes {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.notes
}

// merge reports whether there was news. Only members are taken in, which bounds the list.
func (b *notebook) merge(told notes, members []string, now time.Time) (news bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n, limit := &b.notes, now.Add(maxAhead)
	if told.Backup.Before(limit) && (told.Backup.After(n.Backup) || n.Backup.After(limit)) {
		n.Backup, news = told.Backup, true
	}
	for _, m := range told.Diverged {
		if slices.Contains(members, m) && !slices.Contains(n.Diverged, m) {
			n.Diverged, news = append(n.Diverged, m), true
		}
	}
	return news
}

// openNotes reads the file of an earlier run.
func (c *Cluster) openNotes(r *running) {
	var kept notes
	file := filepath.Join(c.cfg.Dir, notesFile)
	content, err := os.ReadFile(file)
	if err == nil {
		err = decode(content, &kept)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		c.log.Warn("the notes of backups and diverged nodes cannot be read; they are taken from other nodes", "file", file, "error", err)
	}
	c.notebook.merge(kept, c.everybody(r), time.Now())
}

// note takes in what has happened here, or what another node tells.
func (c *Cluster) note(r *running, told notes) {
	if !c.notebook.merge(told, c.everybody(r), time.Now()) {
		return
	}
	c.notebook.writing.Lock()
	defer c.notebook.writing.Unlock()
	if err := replog.ReplaceFile(c.cfg.Dir, notesFile, encode(c.notebook.read())); err != nil {
		c.log.Warn("the notes of backups and diverged nodes cannot be kept for the next start", "error", err)
	}
}

// Halting is told why this node cannot go on. If it has diverged, that is noted here and by the others,
// who would else take it for merely down.
func (c *Cluster) Halting(why error) {
	r := c.running.Load()
	if r == nil || !errors.Is(why, txn.ErrDiverged) {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, lastWordWithin)
	last := c.ownStatus(r)
	last.Notes.Diverged = []string{c.self.Member}
	go func() { // a disk that hangs must not keep the process alive
		defer cancel()
		var all sync.WaitGroup
		if c.cfg.Port != nil {
			for _, m := range c.others(r) {
				all.Go(func() { _, _ = c.cfg.Port.Call(ctx, m, "status", encode(last)) }) // one who hears it tells the rest
			}
		}
		c.note(r, last.Notes)
		all.Wait()
	}()
	<-ctx.Done()
}

// DivergedNodes are the names of the members that have diverged, in order.
func (c *Cluster) DivergedNodes() (names []string) {
	if r := c.running.Load(); r != nil {
		for _, m := range c.everybody(r) {
			if slices.Contains(c.notebook.read().Diverged, m) {
				names = append(names, nameOf(m))
			}
		}
	}
	return slices.Compact(names)
}
