package shard

import (
	"fmt"
	"testing"
)

func TestOutboxGoesOnBesideWhatAlwaysFails(t *testing.T) {
	for _, answer := range []string{"lost", "refused"} {
		p := newPlay(t, scenarioDefaults()).do("submit t1 follows=m; answer t1 0 %s", answer)
		for range 3 {
			p.do("after 1000; answer t1 0 %s", answer).shows("call do t1/0")
		}
		p.do("submit t2 follows=m follows=m").shows("call do t2/0").shows("call do t2/1")
		p.do("answer t2 0 done; settle t1 0 rolled_back").shows("t1 settled")
	}
}

func TestOutboxTriesNewActionsBehindManyThatFail(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	for i := 1; i <= 9; i++ {
		p.do("submit t%d follows=m", i)
	}
	for i := 1; i < 9; i++ {
		if p.do("answer t%d 0 lost; after 10", i); i >= firstLetters {
			p.shows(fmt.Sprintf("call do t%d/0", i+1))
		}
	}
}

func TestOutboxKeepsActionsOfAServiceApart(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	p.do("submit t1 follows=(m,mail) follows=(m,mail) follows=(m,mail) follows=(m,mail) follows=(m,mail)").lacks("call do t1/4")
	p.do("answer t1 0 lost; after 1000; submit t2 follows=(m,sms)").shows("call do t2/0") // while all mails hang
	p.do("answer t2 0 lost; after 1000").shows("call do t2/0")
}

func TestOutboxKeepsNothingOfWhatIsOver(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t1 follows=m delay=1000000")
	for i := 2; i < 9; i++ {
		p.do("submit t%d follows=m delay=5; after 5; answer t%[1]d 0 lost; after 100; answer t%[1]d 0 done", i).shows("done in 2 calls")
	}
	sizes := func() string {
		return fmt.Sprint(len(p.sh.outbox.boxes), len(p.sh.outbox.letters), len(p.sh.outbox.due))
	}
	if got := sizes(); got != "1 1 1" {
		t.Errorf("boxes, letters and timers for one action: %s", got)
	}
	p.do("settle t1 0 rolled_back force")
	if got := sizes(); got != "0 0 0" {
		t.Errorf("boxes, letters and timers for nothing: %s", got)
	}
}

func TestOutboxRefusesOnlyWhoNeedsIt(t *testing.T) {
	cfg := scenarioDefaults()
	cfg.MaxOutboxActions, cfg.MaxOpenTransactions = 1, 1
	p := newPlay(t, cfg).do("submit t1 follows=m")
	p.do("submit t2 follows=m").shows("OUTBOX_FULL")
	p.do("submit t3 follows=n").shows("call do t3/0")
	p.do("open t4; enlist t4 1 follows=m").shows("OUTBOX_FULL")
	p.do("answer t1 0 done; enlist t4 1 follows=m; seal t4").shows("call do t4/0")
}

// An operator has dropped an action while a database had yet to commit.
func TestOutboxInASnapshot(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	p.do("submit t1 a follows=m follows=m; answer t1 0 yes; settle t1 1 rolled_back force")
	p.do("crash snapshot; lead; answer t1 0 ok").shows("call do t1/2").lacks("call do t1/1")
}

// To try again would never help.
func TestOutboxTakesAnyRequestWhenEmpty(t *testing.T) {
	cfg := scenarioDefaults()
	cfg.MaxOutboxActions = 1
	p := newPlay(t, cfg).do("submit t1 follows=m follows=m").shows("call do t1/1")
	p.do("submit t2 follows=m").shows("OUTBOX_FULL")
}
