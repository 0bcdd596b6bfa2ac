package txn

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
)

// Two order keys of the service "bus", at shards 0 and 1 of 2.
var localKey, foreignKey = keyAt(0), keyAt(1)

func keyAt(shard uint32) string {
	for _, order := range []string{"a", "b", "c", "d"} {
		if OrderShard("bus/"+order, 2) == shard {
			return order
		}
	}
	panic("no such key")
}

func publish(order string) BeginBranch {
	return BeginBranch{Service: "bus", Generation: 9, Ops: [][]byte{[]byte("1")}, Action: &Action{Name: "publish", Kind: Retriable, Validate: true, Order: order}}
}

var validatingService = &Service{Name: "bus", Actions: []ServiceAction{{Name: "publish", DoURL: "http://bus/do", ValidateURL: "http://bus/validate"}}}

// level9OfEach has every record of LevelOrder, for shard 0 of 2.
func level9OfEach() [][]byte {
	own, open, other := testID(1).WithHome(0, 2), testID(2).WithHome(0, 2), testID(3).WithHome(1, 2)
	return [][]byte{
		AppendLevel(nil, LevelOrder), AppendPutService(nil, validatingService),
		AppendBegin(nil, &Begin{ID: own, TimeoutMs: 1000, Branches: []BeginBranch{publish(localKey), publish(foreignKey)}}),
		AppendTicket(nil, own, 5*MaxShards+1),
		AppendCommit(nil, Commit{ID: own, Enlisted: 2, Yes: []uint32{0, 1}}),
		AppendOpen(nil, &Open{ID: open, TimeoutMs: 1000, IdleMs: 1000}),
		AppendEnlist(nil, &Enlist{ID: open, Step: 1, Branches: []EnlistBranch{{Service: "bus", Generation: 9}}, Ops: []EnlistOp{{Payload: []byte("1"), Action: publish(localKey).Action}}}),
		AppendReserve(nil, &QueuePlace{ID: other, Keys: []string{"bus/" + localKey, "bus/z"}}),
		AppendDequeue(nil, other, []string{"bus/z"}),
		AppendRemoveInstance(nil, "bus", "none"), AppendFence(nil, "other", 12, 3), AppendSettleVersion(nil, "bus", 1, 1),
	}
}

func TestLogLevel9StateSurvivesSnapshots(t *testing.T) {
	s, seen := New(0, 2), map[kind]bool{}
	for _, c := range level9OfEach() {
		seen[kind(c[0])] = true
		if lines, err := Describe(entryOf(c)); err != nil || len(lines) != 1 {
			t.Errorf("%q: %v", lines, err)
		}
		withEntry(t, s, c)
	}
	for k := kindBeginExtended; k < kindLabeled; k++ {
		if !seen[k] {
			t.Errorf("no record of kind %d", k)
		}
	}
	got, err := Restore(0, 2, snapshotOf(s))
	if err != nil {
		t.Fatal(err)
	}
	own := got.Get(testID(1).WithHome(0, 2))
	if !bytes.Equal(snapshotOf(got), snapshotOf(s)) || !reflect.DeepEqual(own, s.Get(own.ID)) || !reflect.DeepEqual(got.Service("bus").Actions, validatingService.Actions) {
		t.Errorf("restored as:\n%s", got)
	}
	if !slices.Equal(got.OrderKeys(), []string{"bus/" + localKey}) || got.OrderHead("bus/"+localKey).ID != own.ID || got.QueuedAt("bus") != 1 {
		t.Errorf("the queues are:\n%s", got)
	}
	want := []QueuePlace{{ID: own.ID, Ticket: 6 * MaxShards, Keys: []string{"bus/" + foreignKey}}}
	if list := got.ForeignQueuePlaces(); !reflect.DeepEqual(list, want) {
		t.Errorf("needs %v at other shards, want %v", list, want)
	}
}

func TestOrderedMessageCommitsOnlyWithAQueueTicket(t *testing.T) {
	id := testID(1)
	commit := AppendCommit(nil, Commit{ID: id, Enlisted: 1, Yes: []uint32{0}})
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelOrder), AppendBegin(nil, &Begin{ID: id, TimeoutMs: 1000, Branches: []BeginBranch{publish("a")}}), commit)
	if status := s.Get(id).Status; status != Preparing {
		t.Errorf("%s without a ticket", status)
	}
	if status := withEntry(t, s, AppendTicket(nil, id, 0), commit).Get(id).Status; status != Committed {
		t.Errorf("%s with a ticket", status)
	}
}

// A replica of an earlier release halts on the fields that LevelOrder adds. So a record with such a field must require
// LevelOrder, and a record kind of an earlier level must not accept the field.
func TestOrderNeedsItsLevel(t *testing.T) {
	for _, c := range level9OfEach()[1:] {
		if k := kind(c[0]); k != kindCommit && k != kindOpen && CommandLevel(c) != LevelOrder {
			t.Errorf("%s needs level %d", kindNames[k], CommandLevel(c))
		}
	}
	begin := level9OfEach()[2]
	begin[0] = byte(kindBeginActions)
	var effects []Effect
	if err := New(0, 2).Apply(1, 1, entryOf(AppendLevel(nil, LevelDoubt), begin), &effects); !errors.Is(err, ErrFormat) {
		t.Errorf("an order key in a record of level 6: %v", err)
	}
}

// If a wrapper such as OWNED accepts one encoding of a record, it must also accept every newer encoding of that record.
func TestWrappersAcceptEveryEncoding(t *testing.T) {
	for k := kindBoot; k <= lastKind; k++ {
		var r *reader
		switch kindNames[k] {
		case "PUT_SERVICE":
			r = &reader{b: append(AppendAudited(nil, &Audit{Action: AuditRegister, Subject: "bus"})[1:], byte(k))}
			r.audited()
		case "BEGIN", "OPEN":
			r = &reader{b: append(AppendOwned(nil, "shop")[1:], byte(k))}
			r.owned()
		default:
			continue
		}
		if r.err != nil {
			t.Errorf("kind %d, %s: %v", k, kindNames[k], r.err)
		}
	}
}

func TestLeavingManyQueuesTakesLinearWork(t *testing.T) {
	const n = 400
	id, keys := testID(1).WithHome(1, 2), make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("bus/%04d", i)
	}
	s := withEntry(t, New(0, 2), AppendLevel(nil, LevelRuns), AppendReserve(nil, &QueuePlace{ID: id, Keys: keys}))
	v, rewritten := s.QueuePlace(id), 0
	for i, key := range keys {
		before := len(v.Keys)
		if withEntry(t, s, AppendDequeue(nil, id, []string{key})); len(v.Keys) != before {
			rewritten += before
		}
		if i == n/4 {
			restored, err := Restore(0, 2, snapshotOf(s))
			if err != nil || !slices.Equal(restored.QueuePlace(id).Keys, keys[i+1:]) {
				t.Fatalf("the snapshot has queues that the transaction has left, or the error %v", err)
			}
		}
	}
	if rewritten > 2*n || s.QueuePlace(id) != nil || len(s.OrderKeys()) > 0 { // n + n/2 + n/4 + ...
		t.Errorf("%d keys were rewritten, and %d queues remain", rewritten, len(s.OrderKeys()))
	}
}
