//go:build deep

package replay

import (
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/check"
)

func TestNormalizeExcusesOnlyTheOrderOfCommutingAppends(t *testing.T) {
	for name, c := range map[string]struct {
		read, final []int64
		valid       bool
	}{
		"commuting appends swapped":  {[]int64{2, 1}, []int64{2, 1, 3, 4}, true},
		"read misses an append":      {[]int64{2}, []int64{2, 1, 3, 4}, false},
		"read sees a reservation":    {[]int64{3, 2, 1}, []int64{3, 2, 1, 4}, false},
		"exclusive append overtakes": {[]int64{2, 1}, []int64{2, 1, 4, 3}, false},
	} {
		add := func(v int64) check.Mop { return check.Mop{Append: true, Key: "k", Value: v, Commutes: v != 4} }
		var decisions []Decision
		var txns []check.Txn
		for i, m := range []check.Mop{add(1), add(2), {Key: "k", List: c.read}, add(3), add(4)} {
			decisions = append(decisions, Decision{ID: strconv.Itoa(i), Rank: uint64(i)})
			txns = append(txns, check.Txn{ID: strconv.Itoa(i), Status: check.Committed, Mops: []check.Mop{m}})
		}
		final := map[string][]int64{"k": c.final}
		Normalize(decisions, txns, final)
		if problems := Run(decisions, txns, final); (len(problems) == 0) != c.valid {
			t.Errorf("%s: problems = %q, want valid = %t", name, problems, c.valid)
		}
	}
}
