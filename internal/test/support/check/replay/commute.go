package replay

import (
	"cmp"
	"slices"

	"github.com/assent-tx/assent/internal/test/support/check"
)

// Normalize prepares a history with commuting appends for Run and check.Check. Two lists are the same state if they differ
// only in the order of adjacent commuting values, so it sorts each such run by the rank of its decisions, in the reads and
// in the final lists. It adds and removes nothing, and moves no value past one that is exclusive or not committed. The
// checkers therefore still find a read that saw too much or too little. Ranks must be distinct.
func Normalize(decisions []Decision, txns []check.Txn, final map[string][]int64) {
	type version struct {
		key   string
		value int64
	}
	decided, ranks := map[string]uint64{}, map[version]uint64{}
	for _, d := range decisions {
		decided[d.ID] = d.Rank
	}
	for i := range txns {
		for _, m := range txns[i].Mops {
			if rank, committed := decided[txns[i].ID]; committed && m.Commutes {
				ranks[version{m.Key, m.Value}] = rank
			}
		}
	}
	sortRuns := func(key string, list []int64) {
		var end int
		for start := 0; start < len(list); start = end + 1 {
			for end = start; end < len(list); end++ {
				if _, commutes := ranks[version{key, list[end]}]; !commutes {
					break
				}
			}
			slices.SortStableFunc(list[start:end], func(a, b int64) int { return cmp.Compare(ranks[version{key, a}], ranks[version{key, b}]) })
		}
	}
	for i := range txns {
		for _, m := range txns[i].Mops {
			sortRuns(m.Key, m.List)
		}
	}
	for key, list := range final { // order does not matter: keys are independent
		sortRuns(key, list)
	}
}
