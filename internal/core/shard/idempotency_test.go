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

// keyedOpen returns a request that begins transaction n with the key "order/1".
func keyedOpen(n int, lookup KeyLookup) *Submit {
	lookup.Key, lookup.AbsentBelow = "order/1", 1
	open := txn.AppendOpen(nil, &txn.Open{ID: testID(n), TimeoutMs: 60_000, IdleMs: 60_000})
	return &Submit{Token: Token(n), ID: testID(n), Begin: open, Wait: WaitNone, Idempotency: lookup}
}

func (s *scenario) commitProposed() {
	for len(s.proposed) > 0 {
		s.commit()
	}
}

// During the last step of protecting a cluster, some nodes require authentication and others do not.
func TestSharedAndOwnKeyInFlightBeginOnce(t *testing.T) {
	for _, sharedFirst := range []bool{true, false} {
		s := newScenario(scenarioDefaults())
		s.term = 1
		s.step(&Lead{Term: s.term, Level: txn.Level})
		s.commitProposed()
		for _, ev := range []*Submit{keyedOpen(1, KeyLookup{Shared: sharedFirst}), keyedOpen(2, KeyLookup{Shared: !sharedFirst})} {
			s.step(&WithCaller{Token: ev.Token, Caller: Caller{Name: "shop"}, Request: ev})
		}
		s.commitProposed()
		if st := s.sh.State(); st.Get(testID(2)) != nil || (st.Get(testID(1)).Owner == "") != sharedFirst {
			t.Errorf("the shared key came first: %t\n%s", sharedFirst, &s.out)
		}
	}
}
