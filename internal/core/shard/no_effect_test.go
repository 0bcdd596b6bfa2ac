package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

// withUnknownCharge plays the transaction t1 with the key "order", which aborts with an action whose outcome is unknown.
func withUnknownCharge(t *testing.T, level uint32) play {
	t.Helper()
	cfg := scenarioDefaults()
	cfg.DoubtUs = 1000
	return play{newScenario(cfg), t}.do("lead level=%d", level).
		do("submit t1 undoable=pay key=order; answer t1 0 lost; after 100; answer t1 0 refused").
		do("after 1000; answer t1 0 refused").shows("hazard_unknown")
}

func TestNoEffectFreesTheKeyOfAnUnknownOutcome(t *testing.T) {
	for _, before := range []string{"after 1", "resolve t1"} {
		p := withUnknownCharge(t, txn.Level).do("%s", before)
		p.do("submit t2 a key=order").shows("IDEMPOTENCY_KEY_IN_USE")
		p.do("resolve t1 no-effect").shows("no effect").lacks("NOT_A_HAZARD")
		if trail := p.sh.State().AuditTrail(); len(trail) == 0 || trail[len(trail)-1].Detail != "no effect" {
			t.Errorf("the audit trail is %+v", trail)
		}
		p.do("submit t3 a key=order").shows("BEGIN t3")
		p.do("resolve t1 no-effect").shows("NOT_A_HAZARD")
		p = p.restore(1000, false)
		if !p.txn(1).KeyFreed() || p.sh.State().KeyHolder("", "order").ID != testID(3) {
			t.Errorf("after a restore, the key is not the retry's:\n%s", p.sh)
		}
	}
}

func TestNoEffectIsRejectedIfWorkMayHaveCommitted(t *testing.T) {
	after := func(story string) play { return newPlay(t, scenarioDefaults()).do("%s", story) }
	const voted = "submit t1 a b key=order; answer t1 0 yes; answer t1 1 "
	for name, p := range map[string]play{
		"a branch has committed": after(voted + "no; answer t1 0 committed; answer t1 1 ok; after 100"),
		"it has committed":       after(voted + "yes; answer t1 0 unknown; answer t1 1 ok; after 100"),
		"it is restored":         after("submit t1 a key=order").restore(1000, false).do("lead; answer t1 0 no; answer t1 0 ok; after 100"),
	} {
		p.do("resolve t1 no-effect").shows("EFFECT_POSSIBLE")
		if got := p.txn(1); !got.HoldsKey() || !got.NeedsOperator() {
			t.Errorf("%s: the rejected request has changed the transaction", name)
		}
	}
}

func TestNoEffectWaitsForItsLogLevel(t *testing.T) {
	p := withUnknownCharge(t, txn.LevelNoEffect-1)
	p.do("resolve t1 no-effect").shows("UPGRADE_PENDING").lacks("RESOLVE t1")
	p.do("raise; resolve t1 no-effect").shows("RESOLVE t1")
}
