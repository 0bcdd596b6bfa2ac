package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/backup"
)

// This file reads a backup that was salvaged from stopped nodes. Its shards depend on each other, so they are all in
// memory at once.

// readSalvaged reads the rest of the file, and returns the reconciled states with their summaries.
func readSalvaged(r *backup.Reader) ([]*txn.State, []shardBackup, error) {
	count := r.Header().Shards
	states, tails, sizes := make([]*txn.State, count), make([][]txn.LogEntry, count), make([]int64, count)
	var undecodable error
	for i := uint32(0); ; i++ {
		part, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, nil, err // a wrong checksum explains damage better than the decoder does
		}
		shard := i % count
		sizes[shard] += part.Size
		if i < count {
			states[shard], err = txn.RestoreFrom(shard, count, part.Chunk)
		} else {
			tails[shard], err = part.Tail()
		}
		if err != nil && undecodable == nil {
			undecodable = fmt.Errorf("shard %d: %w", shard, err)
		}
	}
	if undecodable != nil {
		return nil, nil, undecodable
	}
	if err := txn.Reconcile(states, tails); err != nil {
		return nil, nil, err
	}
	shards := make([]shardBackup, count)
	for i, st := range states {
		shards[i] = summarize(uint32(i), sizes[i], st)
		shards[i].Tail = len(tails[i])
		shards[i].LastEntry = time.UnixMilli(int64(st.NowMs())).UTC()
	}
	shards[0].Unregistered = txn.Unregistered(states)
	return states, shards, nil
}

// salvagedAdvice explains what sets the restore of a salvaged backup apart.
func salvagedAdvice(head backup.Header, shards []shardBackup) string {
	text := `
This backup was salvaged from stopped nodes. Its time is that of the shard that lags most. A decision
that may never have been committed does not count: its transaction runs to an end again, as a hazard.
`
	if !head.Authenticated {
		text += "The directories do not show whether the cluster required authentication. If it did, start with --identities.\n"
	}
	if names := shards[0].Unregistered; len(names) > 0 {
		text += "Register these services, whose transactions cannot end otherwise: " + strings.Join(names, ", ") + "\n"
	}
	return text
}
