package shard

import (
	"fmt"
	"testing"
)

// suspectB returns a shard at which the prepares of t1 and t2 have failed at service "b" for 5 s. Each took a second.
func suspectB(t *testing.T, shards uint32) play {
	t.Helper()
	cfg := scenarioDefaults()
	cfg.Shards = shards
	p := newPlay(t, cfg).do("after 1; submit t1 b timeout=600000; submit t2 b timeout=600000")
	return p.do("answer t1 0 lost took=1000; answer t2 0 lost took=1000; after 5000")
}

func TestFailuresOfSeveralTransactionsMakeSubmissionsWait(t *testing.T) {
	p := suspectB(t, 1).do("submit t3 %s", transfer).wantWaiting("b", 1)
	p.do("answer t1 0 lost; after 250").shows("call prepare t1/0")
	p.do("answer t1 0 yes; after 250").shows("BEGIN t3").wantNothingPostponed()
}

func TestFailuresThatAWorkingServiceCanCauseMakeNoSubmissionWait(t *testing.T) {
	const both = "submit t1 b timeout=600000; submit t2 b timeout=600000; "
	const failed = both + "answer t1 0 lost; answer t2 0 lost; "
	const again = "after 2000; answer t1 0 lost; answer t2 0 lost; "
	for name, before := range map[string]string{
		"for less than 5 s": failed + "after 4999",
		"one transaction":   "submit t1 b b timeout=600000; answer t1 0 lost; answer t1 1 lost; after 6000",
		"slow calls":        both + "answer t1 0 lost timeout; answer t2 0 lost timeout; after 6000",
		"a 429 since":       failed + "after 2000; answer t1 0 lost cause=RATE_LIMITED; " + again + "after 6000",
		"a long pause":      both + "answer t1 0 lost retry-after=60000; answer t2 0 lost retry-after=60000; after 6000",
		"only actions": "submit t1 undoable=b timeout=600000; submit t2 undoable=b timeout=600000; " +
			"answer t1 0 lost; answer t2 0 lost; after 6000",
		"a success since, long ago": failed + "after 2000; submit t3 b; answer t3 0 yes; " + again + "after 600000; " + again + "after 6000",
		"new failures beside one that fails alone": failed + "after 2000; submit t3 b; answer t3 0 yes; " + again +
			"submit t4 b timeout=600000; submit t5 b timeout=600000; answer t4 0 lost; answer t5 0 lost; after 6000",
	} {
		t.Run(name, func(t *testing.T) {
			newPlay(t, scenarioDefaults()).do("after 1; %s", before).do("submit t9 %s", transfer).shows("BEGIN t9")
		})
	}
}

func TestSubmissionThatTimesOutTestsASuspectServiceOnce(t *testing.T) {
	tested := func() play {
		p := suspectB(t, 1).do("submit t3 %s; after 1; submit t4 %s; after 9998", transfer, transfer)
		p.lacks("BEGIN")
		p.do("after 1; after 1").shows("BEGIN t3").lacks("t4")
		return p
	}
	tested().do("answer t3 1 yes; after 250").shows("BEGIN t4")

	p := tested()
	p.do("answer t3 1 lost").shows("ABORT t3").lacks("t4")
	p.do("after 1000").shows("t4 aborted (TIMEOUT: b is unreachable")
	p.do("submit t5 a b awaits timeout=8998; after 8998").shows("t5 aborted").lacks("BEGIN") // the keys rest for 10 s
	p.do("submit t6 a b awaits timeout=10; after 10").shows("BEGIN t6")
}

func TestSuspectServiceIsTestedSoonerWithOtherKeys(t *testing.T) {
	const hasty = "a b awaits timeout=250"
	p := suspectB(t, 1).do("submit t8 %s X a/k X a/other", transfer) // afterwards, those keys are not quiet
	p.do("submit t3 %s X a/k; after 250", hasty).shows("BEGIN t3")
	p.do("submit t4 %s X a/other; after 250", hasty).shows("BEGIN t4")
	p.do("submit t5 %s X a/k; after 250; after 250", hasty).shows("t5 aborted").lacks("BEGIN")
}

func TestSubmissionWithQuietKeysTestsASuspectServiceAtOnce(t *testing.T) {
	const patient = "a b awaits timeout=600000"
	p := suspectB(t, 1).do("submit t3 a b awaits timeout=100 X a/k").shows("BEGIN t3")
	p.do("after 900; submit t4 %s X a/k", patient).wantWaiting("b", 1)
	p.do("after 900; submit t5 %s X a/k", patient).wantWaiting("b", 2) // t4 has extended the key's rest of a second
	for i := range maxQuietTests {
		p.do("submit t%d %s X a/%d", 10+i, patient, i).shows(fmt.Sprint("BEGIN t", 10+i))
	}
	p.do("submit t6 %s X a/other", patient).wantWaiting("b", 3)
}

func TestSubmissionWithALongTimeoutTestsASuspectServiceWithoutRisk(t *testing.T) {
	const patient = "a b awaits timeout=600000"
	p := suspectB(t, 1).do("submit t3 %s; submit t4 %s; after 14750", patient, patient)
	p.lacks("BEGIN")
	p.do("after 250").shows("BEGIN t3").wantWaiting("b", 1)
	p.do("answer t3 1 lost; after 1000").wantWaiting("b", 1).lacks("ABORT")
}

func TestSuccessAtAnotherShardClearsASuspectService(t *testing.T) {
	for ageUs, waiting := range map[uint64]int{0: 1, 5_000_000: 1, 1_000_000: 0} { // none, before the failures, and since
		p := suspectB(t, 2).do("submit t3 %s", transfer)
		p.step(&Message{Kind: MessageReachable, From: 1, Service: "b", Token: ageUs})
		p.do("after 250").wantWaiting("b", waiting)
	}
	p := suspectB(t, 2).do("answer t1 0 yes; after 7")
	p.sh.Step(p.time(), &Message{Kind: MessageProbeService, From: 1, Service: "b"})
	if sent := p.sh.Ready().Messages; len(sent) != 1 || sent[0].Token != 7_000 {
		t.Errorf("the response lacks the age of the latest success: %+v", sent)
	}
}
