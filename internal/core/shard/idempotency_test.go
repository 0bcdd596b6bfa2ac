package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

func TestWaitingForKeyIsNotActivityOfItsHolder(t *testing.T) {
	for name, cancels := range map[string]bool{"the retry keeps waiting": false, "the retry gives up": true} {
		t.Run(name, func(t *testing.T) {
			s, holder := newScenario(scenarioDefaults()), testID(1)
			s.term = 1
			at := func(ms int64, ev Event) {
				s.nowUs = ms * 1000
				s.step(ev)
				for len(s.proposed) > 0 {
					s.commit()
				}
			}
			open := txn.AppendOpen(nil, &txn.Open{ID: holder, TimeoutMs: 60_000, IdleMs: 5000})
			at(0, &Lead{Term: s.term})
			at(0, &Submit{Token: 1, ID: holder, Begin: open, Wait: WaitNone, Idempotency: KeyLookup{Key: "order/1", AbsentBelow: 1}})
			at(3000, &AwaitHolder{Token: 2, ID: holder})
			if cancels {
				at(4000, &Cancel{Token: 2, ID: holder})
			}
			at(5000, &Tick{})
			if got := s.sh.State().Get(holder); got.HoldsKey() || got.Abort.Reason != reason.IdleTimeout {
				t.Errorf("after its idle timeout, the holder is %s with the abort %+v", got.Status, got.Abort)
			}
		})
	}
}
