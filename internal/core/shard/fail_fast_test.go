package shard

import "testing"

// voterFailing returns a shard at which service "a" has not accepted a connection for t1's prepare for 6 s.
func voterFailing(t *testing.T, options string) play {
	t.Helper()
	p := newPlay(t, scenarioDefaults()).do("submit t1 a X a/k decided-by=db timeout=600000 %s; answer t1 0 down", options)
	p.do("after 4000; answer t1 0 down").lacks("ABORT")
	return p.do("after 2000")
}

func TestFailFastGivesUpOnAVoterThatIsDown(t *testing.T) {
	p := voterFailing(t, "fail-fast").shows("ABORT t1")
	p.do("submit t2 a decided-by=db fail-fast").shows("OVERLOADED")
	p.do("submit t3 a decided-by=db timeout=600000").shows("BEGIN t3")
	p.do("submit t4 b follows=a decided-by=db timeout=600000 fail-fast; answer t4 0 yes").shows("with the mark")

	p.do("after 3000; submit t5 a decided-by=db fail-fast").shows("BEGIN t5") // admitted to test whether the service is back
	p.do("submit t6 a decided-by=db fail-fast").shows("OVERLOADED")
	p.do("after 500").shows("ABORT t5").lacks("ABORT t3")

	p.do("answer t1 0 rolled_back; submit t7 a decided-by=db fail-fast").shows("BEGIN t7")
	p.do("after 500").lacks("ABORT t7")
}

func TestLocalCommitIsPatientByDefault(t *testing.T) {
	voterFailing(t, "").lacks("ABORT")
}

func TestFailFastDoesNotWaitBehindALockAtAVoterThatIsDown(t *testing.T) {
	voterFailing(t, "").do("submit t2 a X a/k decided-by=db fail-fast; after 500").shows("ABORT t2")
}

func TestFailFastWaitsForASlowCallWhileAnotherFails(t *testing.T) {
	p := voterFailing(t, "")
	p.do("submit t2 a decided-by=db timeout=600000 fail-fast; after 8000").lacks("ABORT")
	p.do("answer t2 0 yes").shows("with the mark")
}

func TestFailFastTellsAnOutageFromAServiceThatWorks(t *testing.T) {
	const order = "decided-by=db timeout=600000 fail-fast"
	for name, c := range map[string]struct {
		operation, response string
		orders, attempts    int
		outage              bool
	}{
		"one bad payload":          {"a", "lost", 1, 4, false},
		"slow prepares":            {"a", "lost timeout", 2, 2, false},
		"429":                      {"a", "lost cause=RATE_LIMITED", 2, 4, false},
		"202":                      {"undoable=a", "lost cause=IN_PROGRESS", 2, 4, false},
		"row locks":                {"a", "lost cause=LOCK_CONFLICT", 2, 4, false},
		"errors for all orders":    {"a", "lost", 2, 2, true},
		"errors for all actions":   {"undoable=a", "lost", 2, 2, true},
		"the longest attempt too":  {"a", "lost timeout", 2, 3, true},
		"no connection for action": {"undoable=a", "unreached cause=SILENT", 1, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPlay(t, scenarioDefaults()).do("after 1")
			for i := range c.orders {
				p.do("submit t%d %s %s", i+1, c.operation, order)
			}
			aborts := 0
			for range c.attempts {
				for i := range c.orders {
					p.do("answer t%d 0 %s", i+1, c.response)
				}
				aborts += p.do("after 3000").count("ABORT")
			}
			rejected := p.do("submit t9 %s %s", c.operation, order).count("OVERLOADED") > 0
			if aborts > 0 != c.outage || rejected != c.outage {
				t.Errorf("%d aborts, and a new order is rejected: %t", aborts, rejected)
			}
		})
	}
}

func TestFailFastGivesUpOnAVoterThatLetsOrdersTimeOut(t *testing.T) {
	const order = "a decided-by=db timeout=10000 fail-fast"
	p := newPlay(t, scenarioDefaults()).do("after 1; submit t1 %s; submit t2 %s; after 3000", order, order)
	p.do("answer t1 0 lost timeout; answer t2 0 lost timeout; submit t3 %s; after 3000; answer t3 0 lost timeout", order)
	p.do("after 3500").lacks("ABORT")
	p.do("after 500; after 500").shows("ABORT t3").do("submit t4 %s", order).shows("OVERLOADED")
	p.do("answer t1 0 lost cause=RATE_LIMITED; submit t5 %s; after 500", order).shows("BEGIN t5").lacks("ABORT")
}

// No second transaction can show an outage here, because all of them need the first one's key.
func TestFailFastDoesNotWaitBehindARollbackThatKeepsFailing(t *testing.T) {
	const order = "decided-by=db timeout=600000 fail-fast"
	p := newPlay(t, scenarioDefaults()).do("after 1; submit t1 a X a/k key=first %s; answer t1 0 lost", order)
	p.do("submit t2 a X a/k %s; after 6000", order).lacks("ABORT")
	p.do("rollback t1; answer t1 0 lost; after 500").shows("ABORT t2")
	p.do("submit t3 a key=first %s", order).shows("OVERLOADED")
	p.do("submit t4 a X a/other %s; after 500", order).shows("BEGIN t4").lacks("ABORT")
}

func TestFailFastNeverAbortsAfterTheMark(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t1 a decided-by=db timeout=600000 fail-fast; answer t1 0 yes")
	p.do("submit t2 a decided-by=db timeout=600000 fail-fast; answer t2 0 down; after 6000").shows("ABORT t2").lacks("ABORT t1")
}

func TestFailFastDoesNotWaitForAKeyDuringAnOutage(t *testing.T) {
	p := voterFailing(t, "key=order")
	p.do("submit t2 a decided-by=db key=order").shows("IDEMPOTENCY_KEY_IN_USE")
	p.do("submit t3 a decided-by=db key=order fail-fast").shows("OVERLOADED")
}

func TestFailFastDoesNotWaitBehindACheckThatKeepsFailing(t *testing.T) {
	p := marked(t).do("seal t1; answer t1 2 lost; submit t2 a X db/k decided-by=db timeout=600000 fail-fast")
	p.do("after 4000; answer t1 2 lost; after 500").lacks("ABORT")
	p.do("after 2000; answer t1 2 lost; after 500").shows("ABORT t2").lacks("ABORT t1")
}

// The response does not wait for the rollbacks. A rollback cannot reach a service that is down, and the client holds a
// database connection until it has the response.
func TestFailFastRespondsAtTheAbortByDefault(t *testing.T) {
	const response = "reply 1: t1 aborting"
	voterFailing(t, "commutes wait=default fail-fast").shows(response)
	voterFailing(t, "commutes wait=completed fail-fast").shows("ABORT t1").lacks(response)
	voterFailing(t, "commutes wait=default").do("rollback t1").shows("ABORT t1").lacks(response)

	const retry = "submit t1 a X a/k commutes decided-by=db wait=default fail-fast"
	p := newPlay(t, scenarioDefaults()).do(retry + "; answer t1 0 yes; seal t1; answer t1 1 committed")
	p.do(retry).lacks("t1 committing")
	p.do("answer t1 0 ok; after 1000").shows("t1 committed")
}

func TestFailFastGivesUpOnADeciderThatHangs(t *testing.T) {
	for _, end := range []string{"answer t1 2 committed", "answer t1 2 lost open", "settle t1 2 committed force"} {
		p := marked(t).do("seal t1; after 4000")
		p.do("submit t2 a X db/k decided-by=db timeout=600000 fail-fast; after 500").shows("BEGIN t2").lacks("ABORT")
		p.do("after 500").shows("ABORT t2").lacks("ABORT t1")
		p.do("submit t3 b decided-by=db fail-fast").shows("OVERLOADED")
		p.do("submit t4 b decided-by=db").shows("BEGIN t4") // the database may only be slow
		p.do("%s; submit t5 b decided-by=db fail-fast", end).shows("BEGIN t5")
	}
}

func TestFailFastIgnoresOneHangingCheckWhileOthersSucceed(t *testing.T) {
	p := marked(t).do("seal t1; after 4000; submit t2 b decided-by=db; answer t2 0 yes; seal t2; answer t2 1 committed")
	p.do("after 4000; submit t3 c decided-by=db fail-fast").shows("BEGIN t3")
}

func TestFailFastGivesEachInstanceOfTheDeciderACheck(t *testing.T) {
	const order = "decided-by=db two-deciders timeout=600000 fail-fast"
	p := newPlay(t, scenarioDefaults()).do("submit t1 a %s; answer t1 0 yes; seal t1; after 6000", order)
	p.do("submit t2 a %s; answer t2 0 yes; seal t2; after 4000", order).shows("call do t2/1")
	p.do("submit t3 a %s", order).shows("BEGIN t3")
	p.do("after 1000; submit t4 a %s", order).shows("OVERLOADED")
}
