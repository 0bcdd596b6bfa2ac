package shard

import (
	"cmp"
	"slices"
)

// inDoubt are the decisions that a participant has been asked to carry out and has not acknowledged.
// They are counted as they come and go, so that nobody has to look at every transaction.
type inDoubt struct {
	count  int
	byTime []decidedAt // the oldest first; none is empty
}

type decidedAt struct {
	ms    uint64
	count int
}

// add counts more decisions of a time, or fewer.
func (d *inDoubt) add(ms uint64, n int) {
	i, found := slices.BinarySearchFunc(d.byTime, ms, func(at decidedAt, ms uint64) int { return cmp.Compare(at.ms, ms) })
	if !found {
		d.byTime = slices.Insert(d.byTime, i, decidedAt{ms: ms})
	}
	d.count += n
	if d.byTime[i].count += n; d.byTime[i].count == 0 {
		d.byTime = slices.Delete(d.byTime, i, i+1)
	}
}

// oldestMs is 0 if there are none.
func (d *inDoubt) oldestMs() uint64 {
	if d.count == 0 {
		return 0
	}
	return d.byTime[0].ms
}
