package history

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestResultsAreArchivedOnlyWithAKey(t *testing.T) {
	describe := func(tx wire.Transaction) (text string) {
		for _, b := range tx.Branches {
			text += map[bool]string{false: fmt.Sprintf("%s%s ", b.Results, b.Result), true: "omitted "}[b.Omitted]
		}
		return text
	}
	for name, c := range map[string]struct {
		holdsKey, earlierRelease bool
		owner, others            string
	}{
		"with a key":              {true, false, "[seat] []charge [] omitted [] [] ", "omitted omitted [] omitted [] [] "},
		"without a key":           {false, false, "omitted omitted [] omitted [] [] ", "omitted omitted [] omitted [] [] "},
		"from an earlier release": {true, true, "omitted omitted omitted omitted [] [] ", "omitted omitted omitted omitted [] [] "},
	} {
		in := sample(0, 1)
		in.HoldsKey = c.holdsKey
		in.Transaction.Branches = []wire.Branch{{}, {Action: "a", When: "before_commit"}, {}, {}, {Own: true}, {Action: "a", When: "after_commit"}}
		if !c.earlierRelease {
			in.SetResults([]txn.BranchResults{{Values: [][]byte{[]byte("seat")}}, {Values: [][]byte{[]byte("charge")}}, {}, {Absence: txn.Pending}})
		}
		encoded := in.appendTo(nil)
		r, err := decodeRecord(encoded)
		testkit.NoError(t, err)
		if owner, others := describe(r.WithResults()), describe(r.Transaction); owner != c.owner || others != c.others {
			t.Errorf("%s: the owner gets %q, and a search %q; want %q and %q", name, owner, others, c.owner, c.others)
		}
		if !c.holdsKey && bytes.Contains(encoded, []byte("seat")) {
			t.Errorf("%s: the result is on the disk", name)
		}
	}
}
