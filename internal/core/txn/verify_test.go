package txn

import (
	"strings"
	"testing"
)

func TestMajorityHashNeedsAMajorityOfAllVoters(t *testing.T) {
	// "2a" is the hash a at index 2. Commas separate the voters.
	parse := func(text string) PointHash { return PointHash{uint64(text[0] - '0'), [32]byte{text[1]}} }
	const none = "0\x00"
	for _, c := range []struct {
		reports, agreed string
		disputed        bool
	}{
		{"1a", "1a", false},
		{"1a,,", none, false},
		{"1a,1a,", "1a", false},
		{"1b,1a,1a", "1a", false},
		{"1a,1b,", none, true},
		{"1a,1b,1c", none, true},
		{"1a,1a,1b,1b", none, true},
		{"1a,1a,,,", none, false},
		{"1a,2b,", none, false},
		{"2b 1a,1a,", "1a", false},
		{"2c 1a,2c 1b,", "2c", false},
		{"2b 1a,2c 1a,", "1a", true},
	} {
		var reports [][]PointHash
		for voter := range strings.SplitSeq(c.reports, ",") {
			var hashes []PointHash
			for text := range strings.FieldsSeq(voter) {
				hashes = append(hashes, parse(text))
			}
			reports = append(reports, hashes)
		}
		if agreed, disputed := MajorityHash(reports); agreed != parse(c.agreed) || disputed != c.disputed {
			t.Errorf("%q: agreed on %d%c, disputed = %t", c.reports, agreed.Index, agreed.Hash[0], disputed)
		}
	}
}
