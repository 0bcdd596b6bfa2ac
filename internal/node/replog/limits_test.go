package replog

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestLargeAppendsUseTheBulkConnection(t *testing.T) {
	for bytes, want := range map[int]int32{63 << 10: 0, 64 << 10: 1} {
		bulk := &away{}
		sender := &transport{Transport: &away{}, bulk: bulk}
		request := &raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Index: 1, Data: make([]byte, bytes)}}}
		if err := sender.AppendEntries("b", "b", request, nil); err != nil || bulk.calls.Load() != want {
			t.Errorf("%d bytes: %d bulk requests, want %d: %v", bytes, bulk.calls.Load(), want, err)
		}
	}
}
