package shard

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestKeptResultsAreEvictedAtTheByteLimit(t *testing.T) {
	long := bytes.Repeat([]byte("x"), 3<<20)
	results := [][][]byte{{[]byte("1"), nil, {}, long}, nil, {[]byte("{}")}}
	r := &run{}
	for _, of := range results {
		r.branches = append(r.branches, branchRun{results: of})
	}
	k := resultCache{byID: map[txnid.ID]cachedResult{}}
	older, newer := txnid.New(1, [10]byte{}), txnid.New(2, [10]byte{})
	shows := func(id txnid.ID, want [][][]byte) {
		t.Helper()
		branches := make([]BranchView, len(want))
		k.addToView(id, branches)
		for i := range want {
			if !reflect.DeepEqual(branches[i].Results, want[i]) {
				t.Errorf("%v, branch %d: %.20q, want %.20q", id, i, branches[i].Results, want[i])
			}
		}
	}
	limit := len(long) + 3 // exactly one transaction's results
	k.add(older, r, limit)
	shows(older, results)
	k.add(newer, r, limit)
	shows(newer, results)
	shows(older, make([][][]byte, len(results)))
	if k.drop(newer); k.bytes != 0 {
		t.Errorf("%d bytes are left", k.bytes)
	}
}
