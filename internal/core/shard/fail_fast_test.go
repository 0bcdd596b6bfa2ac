package shard

import "testing"

// voterFailing returns a shard at which service "a" has failed t1's prepare, and has kept failing for 6 s.
func voterFailing(t *testing.T, options string) play {
	t.Helper()
	p := newPlay(t, scenarioDefaults()).do("submit t1 a X a/k decided-by=db timeout=600000 %s; answer t1 0 lost", options)
	p.do("after 4000; answer t1 0 lost").lacks("ABORT")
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

func TestFailFastNeverAbortsAfterTheMark(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t1 a decided-by=db timeout=600000 fail-fast; answer t1 0 yes")
	p.do("submit t2 a decided-by=db timeout=600000 fail-fast; answer t2 0 lost; after 6000").shows("ABORT t2").lacks("ABORT t1")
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
