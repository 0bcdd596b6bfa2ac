package txn

import (
	"encoding/binary"
	"errors"
	"reflect"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Readers keep using an action while later entries are applied, so it must not change in
// place.
func TestActionsAreCopiedOnWrite(t *testing.T) {
	var effects []Effect
	s, shown := New(0, 1), &Action{Kind: Undoable}
	s.effects = &effects
	x := &Txn{Branches: []Branch{{Action: shown}}}
	x.linkAll()
	s.start(x, 0)
	if shown.Progress != Idle || x.Branches[0].Action.Progress != Started {
		t.Errorf("progress = %v for the reader and %v in the state, want Idle and Started", shown.Progress, x.Branches[0].Action.Progress)
	}
}

// trip returns a BEGIN with a prepared branch, two undoable actions and one after-commit action.
func trip(n int) *Begin {
	b := beginOf(testID(n), []string{"db", "hotel", "hotel", "mail"})
	b.Branches[1].Action = &Action{Name: "book", Kind: Undoable, InOrder: true, Attempts: 3}
	b.Branches[2].Action, b.Branches[2].After = &Action{Name: "pay", Kind: Undoable, Tombstone: true}, []uint32{0, 1}
	b.Branches[3].Action = &Action{Name: "send", Kind: Retriable, DelayMs: 600}
	return b
}

var (
	actingService = &Service{Name: "shop", Actions: []ServiceAction{
		{Name: "buy", DoURL: "http://s/d", UndoURL: "http://s/u", Credential: "key", TimeoutMs: 7, Tombstone: true, Refused: []uint32{402}},
	}}
	checkedOpen = &Open{ID: testID(78), TimeoutMs: 9, IdleMs: 5, Check: &CheckAction{Service: "mail", Generation: 9, Action: "ask", Payload: []byte("1")}}
	actingStep  = &Enlist{ID: testID(79), Step: 1, Branches: []EnlistBranch{{Service: "hotel", Generation: 9}}, Ops: []EnlistOp{
		{Payload: []byte("1"), Action: &Action{Name: "book", Kind: Undoable, Now: true}},
		{Payload: []byte("2"), Action: &Action{Name: "send", Kind: Retriable}, After: []uint32{0}},
	}}
)

// actionsOfEach returns commands that include every kind of record about actions. Applying them leaves transactions at
// each stage.
func actionsOfEach() [][]byte {
	list := [][]byte{AppendLevel(nil, LevelActions)}
	for n := 70; n < 78; n++ {
		b := trip(n)
		for i := range b.Branches {
			b.Branches[i].Generation = 9
		}
		list = append(list, AppendBegin(nil, b), AppendStart(nil, &Start{ID: b.ID, Voted: true, Branches: []uint32{1}}),
			AppendActed(nil, &Acted{ID: b.ID, Branch: 1, Result: []byte("7")}))
		if n > 71 {
			list = append(list, AppendActed(nil, &Acted{ID: b.ID, Branch: 2}), AppendCommit(nil, Commit{ID: b.ID, Enlisted: 4, Yes: []uint32{0, 1, 2, 3}}))
		}
	}
	ack := func(n int, f BranchStatus) []byte { return AppendAck(nil, Ack{ID: testID(n), Status: f}) }
	return append(list,
		AppendAbort(nil, AbortCmd{ID: testID(71), Reason: reason.Timeout}), AppendActed(nil, &Acted{ID: testID(71), Branch: 2, Refused: true, Result: []byte("no")}),
		AppendSettle(nil, SettleCmd{ID: testID(73), Branch: 3, Reason: "not wanted"}),
		ack(74, BranchDone), ack(75, BranchHazardUnknown),
		ack(76, BranchHazardRolledBack), AppendResolveMessages(nil, testID(76), "taken back", true),
		ack(77, BranchDone), AppendActed(nil, &Acted{ID: testID(77), Branch: 3}),
		AppendOpen(nil, checkedOpen), AppendOpen(nil, &Open{ID: actingStep.ID, TimeoutMs: 9, IdleMs: 5}), AppendEnlist(nil, actingStep),
		AppendPutService(nil, actingService),
	)
}

func withEntry(t testing.TB, s *State, commands ...[]byte) *State {
	t.Helper()
	var effects []Effect
	if err := s.Apply(s.Applied()+1, 1, entryOf(commands...), &effects); err != nil {
		t.Fatal(err)
	}
	return s
}

func actingState(t testing.TB) *State { return withEntry(t, busyState(t), actionsOfEach()...) }

func TestActionsRoundTrip(t *testing.T) {
	read := func(command []byte) *reader { return &reader{b: command[1:]} }
	same := func(s string) string { return s }
	start, acted := &Start{ID: testID(1), Voted: true, Branches: []uint32{1, 2}}, &Acted{ID: testID(1), Branch: 2, Refused: true, Result: []byte("no")}
	for _, pair := range [][2]any{
		{trip(1).Branches, read(AppendBegin(nil, trip(1))).beginActions(kindBeginActions, same).Branches},
		{actingStep.Ops, read(AppendEnlist(nil, actingStep)).enlistActions(kindEnlistActions, same).Ops},
		{checkedOpen, read(AppendOpen(nil, checkedOpen)).openChecked()},
		{actingService.Actions, read(AppendPutService(nil, actingService)).acting().Actions},
		{start, read(AppendStart(nil, start)).start()},
		{acted, read(AppendActed(nil, acted)).acted(kindActed)},
	} {
		if !reflect.DeepEqual(pair[0], pair[1]) {
			t.Errorf("%+v is read as %+v", pair[0], pair[1])
		}
	}
}

// A snapshot taken after any record preserves the whole state. So does a cluster restore from the final snapshot.
func TestActionsSurviveSnapshots(t *testing.T) {
	s, seen := busyState(t), map[kind]bool{}
	restore := func(snapshot []byte) {
		t.Helper()
		got, err := Restore(0, 1, snapshot)
		if err != nil {
			t.Fatal(err)
		}
		for id, x := range s.txns {
			if x.HasActions() && !reflect.DeepEqual(got.Get(id).Branches, x.Branches) {
				t.Fatalf("%+v is restored as %+v", x, got.Get(id))
			}
		}
		if got.TotalOutboxSize() != s.TotalOutboxSize() || !reflect.DeepEqual(got.OutboxIDs(), s.OutboxIDs()) {
			t.Fatalf("outbox %v is restored as %v", s.OutboxIDs(), got.OutboxIDs())
		}
		if f := got.ForgottenActions("mail"); testID(70).Less(f) {
			t.Fatalf("forgotten below %s", f)
		}
	}
	for _, c := range actionsOfEach() {
		seen[kind(c[0])] = true
		restore(snapshotOf(withEntry(t, s, c)))
	}
	for k := kindBoot; k <= lastKind; k++ {
		if k.minLevel() == LevelActions && !seen[k] {
			t.Errorf("no record of kind %d", k)
		}
	}
	backup, err := RestoreSnapshots(RestoreOptions{Cluster: s.cluster, Incarnation: 3, ExpireMs: epochMs + sagaMs}, snapshotOf(s))
	if err != nil || len(s.OutboxIDs()) != 2 {
		t.Fatal(err, s.OutboxIDs())
	}
	restore(backup[0])
}

func TestRestoreRejectsInvalidActions(t *testing.T) {
	for name, damage := range map[string]func(*State){
		"after a nonexistent branch": func(s *State) { s.txns[testID(70)].Branches[2].After = []uint32{4} },
		"posted, but no call":        func(s *State) { s.txns[testID(74)].Branches[0].Status = BranchInOutbox },
		"one phase":                  func(s *State) { s.txns[testID(70)].OnePhase = true },
	} {
		s := actingState(t)
		damage(s)
		if _, err := Restore(0, 1, snapshotOf(s)); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCommitIsIgnoredUntilActionsSucceed(t *testing.T) {
	id := testID(70)
	commit := AppendCommit(nil, Commit{ID: id, Enlisted: 4, Yes: []uint32{0, 1, 2, 3}})
	s := withEntry(t, actingState(t), commit, AppendActed(nil, &Acted{ID: id, Branch: 2, Refused: true}), commit)
	if got := s.Get(id).Status; got != Preparing {
		t.Errorf("status = %s with an action that was pending and then refused, want preparing", got)
	}
}

func TestActionsAreNeverReadOnly(t *testing.T) {
	id := testID(70)
	s := withEntry(t, actingState(t), AppendActed(nil, &Acted{ID: id, Branch: 2}), AppendCommit(nil, Commit{ID: id, Enlisted: 4, Yes: []uint32{0, 1, 2}, ReadOnly: []uint32{3}}))
	if got := s.Get(id).Status; got != Preparing {
		t.Errorf("status = %s after a COMMIT that lists an action as read-only, want preparing", got)
	}
}

// Saga outcomes expire after a day or when there are too many, even if no other transaction
// ends.
func TestSagasAreForgotten(t *testing.T) {
	s := withEntry(t, New(0, 1), AppendLevel(nil, LevelActions))
	end := func(n uint32) {
		var random [10]byte
		binary.BigEndian.PutUint32(random[:], n)
		x := &Txn{ID: txnid.New(epochMs, random), endedLogMs: s.nowMs, Branches: []Branch{{Action: &Action{}, Status: BranchDone}}}
		s.txns[x.ID] = x
		s.keep(x)
	}
	for n := range uint32(maxSagas) {
		end(n)
	}
	if s.ForgetDue(s.nowMs+sagaMs-1) || !s.ForgetDue(s.nowMs+sagaMs) {
		t.Error("not due after exactly a day")
	}
	if end(maxSagas); !s.ForgetDue(s.nowMs) {
		t.Error("forgetting is not due above the limit")
	}
	if withEntry(t, s, AppendForget(nil, Forget{Count: 9, EndedBeforeMs: s.nowMs})); s.sagas.len() != maxSagas {
		t.Errorf("%d sagas retained, want maxSagas", s.sagas.len())
	}
}

// The cache shares only actions that are equal apart from their results. The test uses reflection, so that it also
// covers fields that are added to Action later.
func TestActionCacheSharesOnlyEqualActions(t *testing.T) {
	plain := Action{Name: "book", Result: []byte("1")}
	for i := range reflect.TypeFor[Action]().NumField() {
		m, other := actionCache{}, plain
		switch f := reflect.ValueOf(&other).Elem().Field(i); f.Kind() {
		case reflect.String:
			f.SetString("other")
		case reflect.Bool:
			f.SetBool(true)
		case reflect.Slice:
			f.SetBytes([]byte("2"))
		default:
			f.SetUint(1)
		}
		first, second := m.withoutResult(&plain), m.withoutResult(&other)
		name := reflect.TypeFor[Action]().Field(i).Name
		other.Result, other.Masked, other.Dropped = nil, nil, ""
		if !reflect.DeepEqual(*second, other) || (first == second) != (name == "Result" || name == "Masked" || name == "Dropped") || plain.Result == nil {
			t.Errorf("%s: %+v after %+v", name, second, first)
		}
	}
}

// A replica that was restored from a snapshot must accept the same steps as the others.
func TestCheckPayloadDoesNotCountAsStepBytes(t *testing.T) {
	s := actingState(t)
	restored, err := Restore(0, 1, snapshotOf(s))
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range s.LiveIDs() {
		if got, want := restored.Get(id).stepBytes, s.Get(id).stepBytes; got != want && !s.Get(id).Status.Decided() {
			t.Errorf("%s: %d bytes of steps are restored as %d", id, want, got)
		}
	}
}

// From LevelMessageRetention on, only a transaction with an undoable action is retained for a day.
func TestTransactionsWithOnlyMessagesGetTheOrdinaryRetention(t *testing.T) {
	for name, c := range map[string]struct {
		level     uint32
		kinds     []ActionKind
		forgotten bool
	}{
		"messages":               {Level, []ActionKind{Retriable, Retriable}, true},
		"a local commit":         {Level, []ActionKind{Retriable, Check}, true},
		"a saga":                 {Level, []ActionKind{Undoable, Retriable}, false},
		"messages in an old log": {LevelMessageRetention - 1, []ActionKind{Retriable}, false},
	} {
		s := withEntry(t, New(0, 1), AppendLevel(nil, c.level))
		x := &Txn{ID: txnid.New(epochMs-2*WatermarkLagMs, [10]byte{1}), Status: Committed, endedLogMs: s.nowMs}
		for _, kind := range c.kinds {
			x.Branches = append(x.Branches, Branch{Action: &Action{Kind: kind}, Status: BranchDone})
		}
		x.Recount()
		s.txns[x.ID] = x
		if s.keep(x); s.Ended() != 1 {
			t.Errorf("%s: %d outcomes count as retained, want 1", name, s.Ended())
		}
		withEntry(t, s, AppendForget(nil, Forget{EndedBeforeMs: s.nowMs}))
		if got := s.Expired(x.ID); got != c.forgotten {
			t.Errorf("%s: forgotten after the ordinary retention = %t", name, got)
		}
	}
}
