package shard

import "testing"

// queueValidation reports that the only validation waits for a turn. It returns the event that ends the wait.
func queueValidation(p play) *ValidationSent {
	p.t.Helper()
	for _, c := range p.calls {
		if c.Phase == PhaseValidate {
			p.step(&ValidationQueued{ID: c.ID, Branch: c.Branch, Term: c.Term, MaxWaitUs: c.TimeLeftUs})
			return &ValidationSent{ID: c.ID, Branch: c.Branch, Term: c.Term}
		}
	}
	p.t.Fatal("no validation was called")
	return nil
}

func TestQueuedValidationWithoutAResponse(t *testing.T) {
	for name, c := range map[string]struct {
		submit            string
		sentMs, skippedMs int // sentMs is 0 if the validation is never sent
		blamesReceiver    bool
	}{
		"waits for a third of the timeout":       {"timeout=9000", 0, 3000, false},
		"waits for a third of the prepared time": {"undoable=b a timeout=60000", 0, 800, false},
		"waits for a few seconds at most":        {"timeout=300000", 0, 3334, false},
		"waits for a second before an action":    {"undoable=b timeout=9000", 0, 1000, false},
		"blames no queue that sent it at once":   {"timeout=2000", 2, 1001, true},
		"gets a second once it is sent":          {"timeout=9000", 2900, 3900, true},
		"leaves half of a short timeout's rest":  {"timeout=1200", 200, 700, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := scenarioDefaults()
			cfg.MaxPreparedUs = 2_400_000
			p := newPlay(t, cfg).do("submit t1 follows=m validated %s", c.submit)
			if sent := queueValidation(p); c.sentMs > 0 {
				p.do("after %d", c.sentMs).step(sent)
			}
			p.do("after %d", c.skippedMs-c.sentMs-1).lacks("START")
			p.lacks("COMMIT")
			if got := p.sh.RecentCalls("m", p.nowUs); got != (RecentCalls{}) {
				t.Fatalf("skipped too early: %+v", got)
			}
			p.do("after 1").lacks("ABORT")
			want := RecentCalls{UnsentValidations: 1}
			if c.blamesReceiver {
				want = RecentCalls{FailedValidations: 1}
			}
			if got := p.sh.RecentCalls("m", p.nowUs); got != want {
				t.Errorf("got %+v", got)
			}
			if p.do("submit t2 follows=m validated"); c.blamesReceiver {
				p.shows("COMMIT")
			} else {
				p.do("answer t2 0 refused").shows("ACTION_REFUSED")
			}
		})
	}
}

func TestVeryShortTimeoutBlamesNeitherQueueNorReceiver(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t1 follows=m validated timeout=300")
	p.step(queueValidation(p))
	p.do("after 150").shows("COMMIT")
	if got := p.sh.RecentCalls("m", p.nowUs); got != (RecentCalls{FailedValidations: 1}) {
		t.Errorf("got %+v", got)
	}
	p.do("submit t2 follows=m validated; answer t2 0 refused").shows("ACTION_REFUSED")
}

func TestResponseResetsTheCountOfFailedValidations(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	for i, c := range []struct {
		response string
		want     int32
	}{{"lost", 1}, {"unreached", 2}, {"done", 0}} {
		p.do("submit t%d follows=m validated; answer t%[1]d 0 %s", i+1, c.response)
		if got := p.sh.RecentCalls("m", p.nowUs).FailedValidations; got != c.want {
			t.Errorf("%d after %s", got, c.response)
		}
	}
}
