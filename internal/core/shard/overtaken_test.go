package shard

import (
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
)

func deferredUse(key string, mode lock.Mode) KeyUse {
	return KeyUse{Need: lock.Need{Key: key, Mode: mode}}
}

func immediateUse(key string, mode lock.Mode) KeyUse {
	return KeyUse{Need: lock.Need{Key: key, Mode: mode}, Now: true}
}

func TestImmediateOperationOvertakesAnOverlappingWrite(t *testing.T) {
	write := deferredUse("a/x/1", lock.X)
	for name, c := range map[string]struct {
		first, second KeyUse
		overtakes     bool
	}{
		"a shared read":          {write, immediateUse("a/x/1", lock.S), true},
		"a read for update":      {write, immediateUse("a/x/1", lock.U), true},
		"an immediate write":     {write, immediateUse("a/x/1", lock.X), true},
		"a parent":               {write, immediateUse("a/x", lock.S), true},
		"a child":                {write, immediateUse("a/x/1/y", lock.S), true},
		"the whole service":      {write, immediateUse("a", lock.X), true},
		"a commuting write":      {deferredUse("a/x/1", lock.C), immediateUse("a/x/1", lock.S), true},
		"a sibling":              {write, immediateUse("a/x/2", lock.S), false},
		"a longer segment":       {write, immediateUse("a/x/10", lock.S), false},
		"another service":        {write, immediateUse("b/x/1", lock.S), false},
		"the write comes last":   {immediateUse("a/x/1", lock.U), write, false},
		"both are deferred":      {write, write, false},
		"both are immediate":     {immediateUse("a/x/1", lock.X), immediateUse("a/x/1", lock.S), false},
		"only a read is delayed": {deferredUse("a/x/1", lock.S), immediateUse("a/x/1", lock.X), false},
	} {
		var d deferredWrites
		if d.note([]KeyUse{c.first, c.second}); (d.overtaken == c.first.Key) != c.overtakes {
			t.Errorf("%s: overtaken = %q", name, d.overtaken)
		}
	}
}

func TestDeferredKeysAreBounded(t *testing.T) {
	var d deferredWrites
	for i := range 4 * maxDeferredKeys {
		d.note([]KeyUse{deferredUse("a/"+strconv.Itoa(i/2), lock.X)}) // each key twice
	}
	last := "a/" + strconv.Itoa(maxDeferredKeys-1)
	if d.note([]KeyUse{immediateUse(last, lock.S)}); len(d.keys) != maxDeferredKeys || d.overtaken != last {
		t.Errorf("%d keys, and overtaken = %q; want %d and %q", len(d.keys), d.overtaken, maxDeferredKeys, last)
	}
}

func TestOvertakenWriteIsReportedForAnHourAfterItsCommit(t *testing.T) {
	for _, commits := range []bool{true, false} {
		d := newSteady(t, 1)
		id := d.id(0, 0, 1)
		d.open(id)
		d.enlist(id, 1, false, deferredUse("a/x", lock.X))
		d.enlist(id, 2, true, immediateUse("a/x", lock.S))
		d.respond(CallDone{Response: Executed, Results: [][]byte{nil}})
		d.step(&Seal{Token: 99, ID: id, Wait: WaitDecided})
		if w, found := d.s.OvertakenWrite("a", d.nowUs); found {
			t.Fatalf("reported before the decision: %+v", w)
		}
		d.respond(CallDone{Response: map[bool]ResponseKind{true: VoteYes, false: VoteNo}[commits]})
		if keys := d.s.runs[id].deferred.keys; keys != nil {
			t.Errorf("the decided transaction still has the keys %q", keys)
		}
		d.answer("")
		if w, found := d.s.OvertakenWrite("a", d.nowUs+overtakenUs-1000); found != commits || found && (w.ID != id || w.Key != "a/x") {
			t.Errorf("commits %t: %+v, found %t", commits, w, found)
		}
		if w, found := d.s.OvertakenWrite("a", d.nowUs+overtakenUs); found {
			t.Errorf("an hour later: %+v", w)
		}
	}
}

// The client repeats a read whose response it has missed. The read ran before the write was sent.
func TestRepeatedStepOvertakesNothing(t *testing.T) {
	d := newSteady(t, 1)
	id := d.id(0, 0, 1)
	d.open(id)
	d.enlist(id, 1, true, immediateUse("a/x", lock.U))
	d.respond(CallDone{Response: Executed, Results: [][]byte{nil}})
	d.enlist(id, 2, false, deferredUse("a/x", lock.X))
	d.enlist(id, 1, true, immediateUse("a/x", lock.U))
	if got := d.s.runs[id].deferred; len(got.keys) != 1 || got.overtaken != "" {
		t.Errorf("deferred writes = %+v", got)
	}
}
