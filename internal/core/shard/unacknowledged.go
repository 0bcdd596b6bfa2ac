package shard

import (
	"cmp"
	"slices"
)

// inDoubt counts the decisions that were sent to a participant and are not yet acknowledged. It is updated
// incrementally, so that reading it needs no scan of all transactions.
type inDoubt struct {
	count  int
	byTime []decidedAt // sorted by time; the counts are positive and add up to count
}

type decidedAt struct {
	ms    uint64
	count int
}

// add adds n, which may be negative, to the count of decisions made at ms.
func (d *inDoubt) add(ms uint64, n int) {
	i, found := slices.BinarySearchFunc(d.byTime, ms, func(at decidedAt, ms uint64) int { return cmp.Compare(at.ms, ms) })
	if !found {
		d.byTime = slices.Insert(d.byTime, i, decidedAt{ms: ms})
	}
	d.count += n
	d.byTime[i].count += n
	if d.byTime[i].count == 0 {
		d.byTime = slices.Delete(d.byTime, i, i+1)
	}
}

// oldestMs returns the time of the oldest decision, or 0 if there is none.
func (d *inDoubt) oldestMs() uint64 {
	if d.count == 0 {
		return 0
	}
	return d.byTime[0].ms
}
