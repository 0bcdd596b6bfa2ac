package history

import (
	"math"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Only time deletes a key file, so a node can run out of room for keys. It then rejects new keys. This file detects
// that, and forecasts it.

const (
	// maxFilterShrinkage is by how much the filters of key files may exceed their memory. At half their size, they have
	// 25 times the false positives, and beyond that a lookup reads from nearly every file.
	maxFilterShrinkage = 2

	// The rate of keys is measured over rateWindow. A shorter sample counts as minRateSample, so that a burst does not
	// pass for a day's load.
	rateWindow    = 6 * time.Hour
	minRateSample = time.Hour

	// replayTime is how long after a start a log without a promise may just not have been replayed yet.
	replayTime = time.Minute
)

// KeysFull names what the node lacks to store more idempotency keys. It is empty if the node has room.
func (s *Store) KeysFull() string {
	switch h := s.health.Load(); {
	case h.full:
		return "disk space"
	case h.filtersFull:
		return "memory"
	}
	return ""
}

// StopsKeys is like KeysFull, but says whether a shard's leader on another node must count this node as full.
func (s *Store) StopsKeys() string {
	if s.inGrace() {
		return ""
	}
	return s.KeysFull()
}

// keyFileUse returns the disk space of all key files, and the memory that their filters need.
func (s *Store) keyFileUse() (diskBytes uint64, filterBytes int64) {
	for shard := range s.views {
		files := s.views[shard].Load().files
		for i := range files {
			diskBytes += files[i].diskBytes()
			filterBytes += int64(files[i].filterBlocks()) * blockBytes
		}
	}
	return diskBytes, filterBytes
}

// limitFilters notes whether the keys have outgrown the memory.
func (s *Store) limitFilters() {
	full := func() bool {
		_, needed := s.keyFileUse()
		return s.cfg.MaxFilterBytes > 0 && needed > maxFilterShrinkage*s.cfg.MaxFilterBytes
	}
	for full() {
		if _, ok := s.dropOldestKeys(); !ok {
			break
		}
	}
	s.setHealth(func(h *health) { h.filtersFull = full() })
}

// yieldKeys drops the oldest keys until the disk has its reserve, and returns the free space. It drops none if that
// would not suffice, because then other files have filled the disk.
func (s *Store) yieldKeys(free uint64) uint64 {
	if stored, _ := s.keyFileUse(); free+stored < s.reserve() {
		return free
	}
	for free < s.reserve() {
		freed, ok := s.dropOldestKeys()
		if !ok {
			break
		}
		free += freed
	}
	return free
}

// dropOldestKeys empties the oldest key file, but only in the first days after an upgrade.
func (s *Store) dropOldestKeys() (freedBytes uint64, ok bool) {
	mayBeReplaying := s.promise(0).GraceEndsMs == math.MaxUint64 && s.cfg.Now().Sub(s.created) < replayTime
	if !s.inGrace() || mayBeReplaying {
		return 0, false
	}
	var shard uint32
	var oldest *keyFile
	for i := range s.cfg.Shards {
		files := s.views[i].Load().files
		for j := range files {
			if f := &files[j]; f.Keys > 0 && (oldest == nil || f.LastMs < oldest.LastMs) {
				shard, oldest = i, f
			}
		}
	}
	if oldest == nil || !s.markDropped(shard, oldest.keyRange) {
		return 0, false
	}
	s.cfg.Logger.Error("this node has dropped idempotency keys before the end of their period; give it more disk space or memory",
		"keys", oldest.Keys, "until", unixMs(oldest.LastMs))
	return oldest.diskBytes() - keyPageSize, true
}

// HasDroppedKeys reports whether this node has given up keys of a shard within their period. Other nodes may still have them.
func (s *Store) HasDroppedKeys(shard uint32) bool {
	return s.hasDroppedKeys(shard) || s.Inherits(shard) && s.hasDroppedKeys(0)
}

func (s *Store) hasDroppedKeys(shard uint32) bool {
	now, periodMs := s.nowMs(), s.promise(shard).PeriodMs
	return slices.ContainsFunc(s.views[shard].Load().files, func(f keyFile) bool { return f.Dropped && f.LastMs+periodMs > now })
}

// keyStatus describes the idempotency keys of all shards; see StatusOf.
func (s *Store) keyStatus(leads func(shard uint32) bool) (k wire.KeyStore, knownSince time.Time) {
	now := s.nowMs()
	var knownSinceMs, rejectedUntilMs uint64
	for shard := range s.cfg.Shards {
		v, p := s.views[shard].Load(), s.promise(shard)
		if leads(shard) {
			_, lostUntilMs := s.missingKeys(shard, v)
			rejectedUntilMs = max(rejectedUntilMs, lostUntilMs, s.restoredUntilMs(shard))
		}
		knownSinceMs = max(knownSinceMs, v.keysKnownSinceMs())
		k.Expected += uint64(v.keysPerMs(now) * float64(p.PeriodMs))
		k.Dropped = k.Dropped || s.hasDroppedKeys(shard)
	}
	p := s.promise(0)
	k.Period, k.RejectedUntil, k.Full = time.Duration(p.PeriodMs)*time.Millisecond, unixMs(rejectedUntilMs), s.KeysFull()
	if s.inGrace() && p.GraceEndsMs != math.MaxUint64 {
		k.GraceEnds = unixMs(p.GraceEndsMs)
	}
	_, marginMs := s.keyLifetime(0)
	if resumesMs := uint64(max(s.steadySinceMs.Load(), 0)) + marginMs; now < resumesMs {
		k.ExpiryResumes = unixMs(resumesMs)
	}
	k.Bytes, _ = s.keyFileUse()
	k.MinFree = s.reserve()
	usable := s.free.Load() + s.diskBytes() + k.Bytes // records yield to keys
	k.Capacity, k.Limit = (usable-min(usable, s.reserve()))/keyPageSize*uint64(keysPerPage), "disk space"
	if inMemory := uint64(s.cfg.MaxFilterBytes) * maxFilterShrinkage * 8 / filterBitsPerRecord; inMemory > 0 && inMemory < k.Capacity {
		k.Capacity, k.Limit = inMemory, "memory"
	}
	return k, unixMs(knownSinceMs)
}

// keysPerMs returns the recent rate at which a shard has archived keys.
func (v *view) keysPerMs(nowMs uint64) float64 {
	var keys float64
	firstMs, counted := nowMs, uint64(0)
	for r := range v.keyRanges() {
		if r.Last <= counted || r.Dropped || r.LastMs+uint64(rateWindow.Milliseconds()) < nowMs {
			continue
		}
		uncounted := r.Last - max(counted, r.First-1)
		keys += float64(r.Keys) * float64(uncounted) / float64(r.Last-r.First+1)
		firstMs, counted = min(firstMs, r.FirstMs), r.Last
	}
	return keys / float64(max(nowMs-firstMs, uint64(minRateSample.Milliseconds())))
}
