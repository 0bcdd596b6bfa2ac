package txn

import (
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// beforeThePromise returns a state of the previous release that has forgotten seven transactions.
func beforeThePromise(t *testing.T, keysUsed bool) *State {
	s := withEntry(t, ownedState(t), AppendLevel(nil, LevelKeyPromise-1))
	s.lastForgotten, s.keysUsed = 7, keysUsed
	return s
}

func TestKeyPromiseBeginsAtItsLevel(t *testing.T) {
	for _, command := range [][]byte{AppendKeyPeriod(nil, 1), AppendAcceptLoss(nil, Loss{})} {
		if err := beforeThePromise(t, true).Apply(1000, 1, entryOf(command), new([]Effect)); !errors.Is(err, ErrFormat) {
			t.Errorf("below the level: got %v, want a format error", err)
		}
	}
	upgraded := withEntry(t, beforeThePromise(t, true), AppendLevel(nil, LevelKeyPromise))
	want := KeyPromise{PeriodMs: DefaultKeyPeriodMs, Excused: []Numbers{{1, 7}}, Provisional: true, GraceEndsMs: upgraded.NowMs() + KeyGraceMs}
	if got := upgraded.KeyPromise(); !got.Equal(want) {
		t.Errorf("after an upgrade: got %+v, want %+v", got, want)
	}
	unused := withEntry(t, beforeThePromise(t, false), AppendLevel(nil, LevelKeyPromise))
	if got := unused.KeyPromise(); !got.Equal(KeyPromise{PeriodMs: DefaultKeyPeriodMs, Excused: []Numbers{{1, math.MaxUint64}}}) {
		t.Errorf("without keys: got %+v, want no grace, and every loss excused", got)
	}
	unused.lastForgotten = 9
	if unused.noteKeyUse(); !slices.Equal(unused.KeyPromise().Excused, []Numbers{{1, 9}}) {
		t.Errorf("after the first key: got %+v, want only the earlier transactions excused", unused.KeyPromise())
	}
}

func TestKeyPromiseChangesAndSurvivesASnapshot(t *testing.T) {
	s := withEntry(t, beforeThePromise(t, true), AppendLevel(nil, LevelKeyPromise))
	s.lastForgotten, s.keyPromise.RestoredMs = 20, 1
	accept := AppendAcceptLoss(AppendAudited(nil, &Audit{Action: AuditAcceptLoss, By: "ops"}), Loss{Missing: []Numbers{{3, 4}, {12, 30}}})
	audited := len(s.AuditTrail())
	s = withEntry(t, s, accept, accept, AppendAcceptLoss(nil, Loss{Initial: true}), AppendKeyPeriod(nil, 2*DefaultKeyPeriodMs), AppendKeyPeriod(nil, 0))
	loaded, err := Restore(s.shard, s.shards, snapshotOf(s))
	testkit.NoError(t, err)
	want := KeyPromise{
		PeriodMs: 2 * DefaultKeyPeriodMs, ExpiredMs: s.NowMs() - DefaultKeyPeriodMs, GraceEndsMs: s.NowMs() + KeyGraceMs,
		Excused: []Numbers{{3, 4}, {12, 20}},
	}
	if got := loaded.KeyPromise(); !got.Equal(want) || len(loaded.AuditTrail()) != audited+1 {
		t.Errorf("got %+v and %d new audit entries, want %+v and one", got, len(loaded.AuditTrail())-audited, want)
	}
}

func TestOnlyKeysThatWereMissingAtTheUpgradeStayExcused(t *testing.T) {
	s := withEntry(t, beforeThePromise(t, true), AppendLevel(nil, LevelKeyPromise))
	s.lastForgotten = 20
	p := withEntry(t, s, AppendAcceptLoss(nil, Loss{Initial: true, Missing: []Numbers{{1, 2}, {6, 9}, {12, 13}}})).KeyPromise()
	if want := []Numbers{{1, 2}, {6, 7}}; !slices.Equal(p.Excused, want) || p.Provisional || p.Excuses(2, 3) || !p.Excuses(6, 7) {
		t.Errorf("got %+v, want %v to be excused for good", p, want)
	}
}
