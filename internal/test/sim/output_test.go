package sim

import (
	"reflect"
	"testing"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestDifferentOutputsHaveDifferentHashes(t *testing.T) {
	outputs := []shard.Ready{
		{},
		{WakeAtUs: 1},
		{Entries: [][]byte{{1}, {2}}},
		{Entries: [][]byte{{2}, {1}}},
		{Entries: [][]byte{{1, 2}}},
		{Calls: []shard.Call{{}}},
		{Calls: []shard.Call{{}, {}}},
		{Calls: []shard.Call{{ID: txnid.ID{1}}}},
		{Calls: []shard.Call{{Request: dispatch.Request{OnePhase: true}}}},
		{Calls: []shard.Call{{Request: dispatch.Request{Own: true}}}},
		{Calls: []shard.Call{{Branch: 1, Request: dispatch.Request{Attempt: 2}}}},
		{Calls: []shard.Call{{Branch: 2, Request: dispatch.Request{Attempt: 1}}}},
		{Replies: []shard.Reply{{}}},
		{Replies: []shard.Reply{{Err: reason.New(reason.InvalidKey, "one hint", "text")}}},
		{Replies: []shard.Reply{{Err: reason.New(reason.InvalidKey, "another hint", "text")}}},
		{Replies: []shard.Reply{{View: &shard.View{Txn: txn.Txn{Status: txn.Preparing}}}}},
		{Notices: []shard.Notice{{Text: "bank"}}},
		{Notices: []shard.Notice{{Service: "bank"}}},
	}
	seen := map[uint64]int{}
	for i := range outputs {
		hash := hashValue(reflect.ValueOf(&outputs[i]))
		if other, found := seen[hash]; found {
			t.Errorf("outputs %d and %d have the same hash", other, i)
		}
		seen[hash] = i
	}
}

func TestHashSurvivesARefactoring(t *testing.T) {
	type (
		before struct {
			State   string
			Attempt int
		}
		state  string
		common struct{ Attempt uint32 }
		after  struct {
			common
			Added []int
			State state
		}
	)
	want := hashValue(reflect.ValueOf(before{State: "active", Attempt: 2}))
	got := hashValue(reflect.ValueOf(after{common: common{Attempt: 2}, Added: []int{}, State: "active"}))
	if got != want {
		t.Errorf("got %x, want %x", got, want)
	}
}
