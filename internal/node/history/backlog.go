package history

import "slices"

// A record that cannot be written may hold an idempotency key, so it waits in a backlog until the disk takes writes again.
// Meanwhile it is a gap that is about to be filled, and Sync stores its key in another directory (spare_keys.go).
// If that fails too, so does Sync, and the log keeps the record for the next start.
//
// Stopping the log instead would also stop the transactions without a key. So the backlogs of all shards share a limit
// in bytes. Beyond it, records are reduced to their keys. A leader has few keys, because it accepts no new ones while it
// cannot write. A follower keeps getting keys, and moves them to the spare directory.

// maxKeyRuns bounds the keys in a backlog if the spare directory fails too. Only a follower gets that many, and it can
// fetch them from the leader.
const maxKeyRuns = 4

// backlog has what a shard's archive could not write, oldest first. It is guarded by Store.writing.
type backlog struct {
	keys        []keyRun
	records     []queued
	recordBytes int64 // the memory of records
	err         error // of the latest attempt; nil if the backlog is empty
}

// keyRun is the content of a key file.
type keyRun struct {
	keyRange
	entries []keyEntry
}

// archive writes a shard's new records, unless they must wait behind its backlog.
func (s *Store) archive(shard uint32, list []queued) {
	b := &s.backlogs[shard]
	if b.err == nil {
		s.writeOrKeep(shard, nil, list)
	} else {
		b.add(list)
	}
	s.limitBacklogs()
}

// limitBacklogs reduces the records of the largest backlogs to their keys, until all backlogs fit or no record is left.
func (s *Store) limitBacklogs() {
	for s.backlogBytes() > s.limits.waitingBytes {
		largest := uint32(0)
		for shard := range s.cfg.Shards {
			if s.backlogs[shard].recordBytes > s.backlogs[largest].recordBytes {
				largest = shard
			}
		}
		b := &s.backlogs[largest]
		if b.recordBytes == 0 {
			return
		}
		s.counters.dropped.Add(uint64(len(b.records)))
		b.keys = appendKeyRuns(b.keys, s.unspared(largest))
		b.records, b.recordBytes = nil, 0
	}
}

// limitBacklogKeys frees the keys of the backlogs if they exceed the limit, which limitBacklogs allows only for keys.
// It writes files, so it runs periodically and not for each batch.
func (s *Store) limitBacklogKeys() {
	if s.backlogBytes() <= s.limits.waitingBytes || s.spareKeys() == nil {
		return
	}
	for i := range s.backlogs {
		b := &s.backlogs[i]
		b.keys = slices.Delete(b.keys, 0, max(len(b.keys)-maxKeyRuns, 0))
	}
}

// backlogBytes returns the memory of all backlogs.
func (s *Store) backlogBytes() (bytes int64) {
	for i := range s.backlogs {
		b := &s.backlogs[i]
		bytes += b.recordBytes
		for _, run := range b.keys {
			bytes += int64(len(run.entries) * len(keyEntry{}))
		}
	}
	return bytes
}

// retryBacklogs writes the backlogs, and returns an error if any remains.
func (s *Store) retryBacklogs() error {
	for shard := range s.cfg.Shards {
		if b := s.backlogs[shard]; b.err != nil {
			s.writeOrKeep(shard, b.keys, b.records)
		}
	}
	return s.backlogError()
}

// writeOrKeep writes keys and then records, and makes what remains the shard's backlog.
func (s *Store) writeOrKeep(shard uint32, keys []keyRun, records []queued) {
	b := &s.backlogs[shard]
	*b = backlog{} // a record that causes a panic must not be retried
	defer func() {
		if v := s.views[shard].Load(); v.catchingUp != (b.err != nil) {
			changed := *v
			changed.catchingUp = b.err != nil
			s.views[shard].Store(&changed)
		}
	}()
	for i, run := range keys {
		if err := s.addKeys(shard, run.keyRange, slices.Clip(run.entries)); err != nil { // a merge must not reorder entries
			*b = backlog{keys: keys[i:], err: err}
			b.add(records)
			s.report(err)
			return
		}
	}
	if err := s.writeQueued(shard, records); err != nil {
		v := s.views[shard].Load()
		*b = backlog{err: err}
		b.add(slices.DeleteFunc(records, func(q queued) bool { return !v.wants(q.Number) }))
	}
}

func (s *Store) backlogError() error {
	for i := range s.backlogs {
		if err := s.backlogs[i].err; err != nil {
			return err
		}
	}
	return nil
}

func (b *backlog) add(records []queued) {
	b.records = append(b.records, records...)
	for _, q := range records {
		b.recordBytes += q.source.MemoryBytes()
	}
}

// appendKeyRuns adds the keys of records to runs, and extends the last run if it can.
func appendKeyRuns(runs []keyRun, records []queued) []keyRun {
	for _, q := range records {
		if n := len(runs); n == 0 || runs[n-1].Last+1 != q.Number || len(runs[n-1].entries) == maxKeysPerFile {
			runs = append(runs, keyRun{keyRange: keyRange{First: q.Number, FirstMs: q.Ms}})
		}
		run := &runs[len(runs)-1]
		run.Last, run.LastMs = q.Number, max(run.LastMs, q.Ms)
		var r Record
		if q.source.Record(&r); r.HoldsKey {
			run.entries = append(run.entries, entryOf(&r))
		}
	}
	return runs
}
