package txn

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

var extendedService = &Service{Name: "pay", InDoubtURL: "http://pay/in-doubt", Actions: []ServiceAction{
	{Name: "charge", DoURL: "http://pay/do", Done: []uint32{200, 202}, Undone: []uint32{409}, Retry: []uint32{422}, AnyBody: true},
}}

// level8OfEach returns commands that include every kind of record that LevelDoubt added.
func level8OfEach() [][]byte {
	act := BeginBranch{Service: "saga", Generation: 9, Ops: [][]byte{[]byte("1")}, Action: &Action{Name: "act", Kind: Undoable}}
	id := testID(96)
	return [][]byte{
		AppendLevel(nil, LevelDoubt), AppendPutService(nil, extendedService), AppendEndPause(nil),
		AppendBegin(nil, &Begin{ID: id, TimeoutMs: 1000, Branches: []BeginBranch{act, act, act}}),
		AppendActed(nil, &Acted{ID: id, Result: []byte(`"key"`), Masked: []byte(`"***"`)}),
		AppendAbort(nil, AbortCmd{ID: id, Reason: reason.VotedNo, Retryable: true}),
		AppendDoubt(nil, Doubt{ID: id, Branch: 1, Reason: "busy"}),
		AppendAck(nil, Ack{ID: id, Branch: 2, Status: BranchNeverContacted}),
	}
}

func TestLogLevel8StateSurvivesSnapshots(t *testing.T) {
	s, seen := level7State(t), map[kind]bool{}
	for _, c := range level8OfEach() {
		seen[kind(c[0])] = true
		if lines, err := Describe(entryOf(c)); err != nil || len(lines) != 1 {
			t.Errorf("%q: %v", lines, err)
		}
		withEntry(t, s, c)
	}
	for k := kindPutExtended; k.minLevel() == LevelDoubt; k++ {
		if !seen[k] {
			t.Errorf("no record of kind %d", k)
		}
	}
	got, err := Restore(0, 1, snapshotOf(s))
	if err != nil {
		t.Fatal(err)
	}
	x, v := got.Get(testID(96)), got.Service("pay")
	if !reflect.DeepEqual(x, s.Get(x.ID)) || !reflect.DeepEqual(v.Actions, extendedService.Actions) || v.InDoubtURL != extendedService.InDoubtURL {
		t.Errorf("restored as %+v and %+v", x, v)
	}
	if b := x.Branches; !x.Abort.Retryable || !x.StrictOrder || !bytes.Equal(b[0].Action.Displayed(), []byte(`"***"`)) || b[1].Action.Progress != Doubted || b[2].Status != BranchNeverContacted {
		t.Errorf("%s", got)
	}
	if got.Get(testID(95)).StrictOrder {
		t.Error("a transaction must keep the order that it began with")
	}
}
