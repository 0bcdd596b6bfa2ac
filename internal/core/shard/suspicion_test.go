package shard

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
)

// hotTransfer needs the key that is in demand at the shard of busyB.
const hotTransfer = transfer + " X a/k"

// suspectB returns a shard at which the prepares of t1 and t2 have failed at service "b" for 5 s.
func suspectB(t *testing.T, shards uint32) play {
	t.Helper()
	cfg := scenarioDefaults()
	cfg.Shards = shards
	p := newPlay(t, cfg).do("after 1; submit t1 b timeout=600000; submit t2 b timeout=600000")
	return p.do("answer t1 0 lost; answer t2 0 lost; after 5000")
}

// busyB is like suspectB, but a submission with a long timeout has since taken the key a/k, and has been rolled back at "a".
func busyB(t *testing.T) play {
	t.Helper()
	return suspectB(t, 1).do("submit t8 a b awaits timeout=600000 X a/k; rollback t8; answer t8 0 ok")
}

func TestFailuresOfSeveralTransactionsMakeSubmissionsWait(t *testing.T) {
	p := busyB(t).do("submit t3 %s", hotTransfer).wantWaiting("b", 1)
	p.do("answer t1 0 lost; after 250").shows("call prepare t1/0")
	p.do("answer t1 0 yes; after 250").shows("BEGIN t3").wantNothingPostponed()
}

func TestOnlyAVoteClearsASuspectService(t *testing.T) {
	p := busyB(t).do("submit t3 %s", hotTransfer)
	p.do("rollback t1; answer t1 0 ok; rollback t2; answer t2 0 ok; answer t8 1 ok; after 250").wantWaiting("b", 1)
	p.do("submit t4 undoable=b; answer t4 0 done; after 250").wantWaiting("b", 1)
	p.do("submit t5 b; answer t5 0 no; after 250").shows("BEGIN t3")
}

func TestRollbackThatRecoversStartsOneTest(t *testing.T) {
	p := busyB(t).do("submit t3 %s; submit t4 %s; answer t8 1 lost; after 2000", hotTransfer, hotTransfer)
	p.do("answer t8 1 ok; after 250").shows("BEGIN t3")
	p.do("after 1000").wantWaiting("b", 1)
}

func TestSuspectServiceVotesBeforeTheOthersPrepare(t *testing.T) {
	for _, work := range []string{"a b", "a b undoable=c", "a b follows=c"} {
		t.Run(work, func(t *testing.T) {
			begun := func() play {
				p := suspectB(t, 1).do("submit t3 %s awaits timeout=10000", work).shows("call prepare t3/1")
				p.lacks("call prepare t3/0")
				return p
			}
			begun().do("answer t3 1 yes").shows("call prepare t3/0")
			begun().do("after 10000").shows("no vote from b")
		})
	}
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
			newPlay(t, scenarioDefaults()).do("after 1; %s", before).do("submit t9 %s", transfer).shows("call prepare t9/0")
		})
	}
}

func TestSubmissionThatTimesOutTestsASuspectServiceOnce(t *testing.T) {
	tested := func() play {
		p := busyB(t).do("submit t7 a awaits X a/k; answer t7 0 yes; answer t7 0 ok") // a bystander
		p.do("submit t3 %s; after 1; submit t4 %s; after 9998", hotTransfer, hotTransfer).lacks("BEGIN")
		p.do("after 1; after 1").shows("BEGIN t3").lacks("t4")
		return p
	}
	tested().do("answer t3 1 yes; after 250").shows("BEGIN t4")

	p := tested()
	p.do("answer t3 1 lost").shows("ABORT t3").lacks("t4")
	p.do("after 1000").shows("t4 aborted (TIMEOUT: b is unreachable")
	p.do("submit t5 a b awaits timeout=8998 X a/k; after 8998").shows("t5 aborted").lacks("BEGIN") // a test every 10 s
	p.do("submit t6 a b awaits timeout=10 X a/k; after 10").shows("BEGIN t6")
}

func TestShardsShareTheirTestsOfASuspectService(t *testing.T) {
	const hasty = "a b awaits timeout=250 X a/k"
	busy := func() play {
		return suspectB(t, 2).do("submit t8 a b awaits timeout=600000 X a/k; rollback t8; answer t8 0 ok")
	}
	p := busy().do("submit t3 %s; after 249", hasty)
	later := p.time()
	later.MonoUs += 1000
	p.sh.Step(later, &Tick{})
	if !slices.ContainsFunc(p.sh.Ready().Messages, func(m Message) bool { return m.Kind == MessageTested && m.To == 1 }) {
		t.Error("the other shard does not learn of the test")
	}

	p = busy()
	p.step(&Message{Kind: MessageTested, From: 1, Service: "b"})
	p.do("after 9000; submit t3 %s; after 250", hasty).shows("t3 aborted").lacks("BEGIN")
	p.do("after 500; submit t4 %s; after 250", hasty).shows("BEGIN t4")
}

func TestOtherServicesGetTheWholeTimeoutAfterASuspectsVote(t *testing.T) {
	p := suspectB(t, 1).do("submit t3 a b awaits timeout=10000; after 6000; answer t3 1 yes")
	p.do("after 9999").lacks("ABORT t3")
	p.do("after 1").shows("no vote from a")
}

func TestOnlyKeysInDemandMakeASubmissionWait(t *testing.T) {
	const brief = "a b awaits timeout=1000"
	for name, c := range map[string]struct {
		before, mode string
		waiting      int
	}{
		"busy":                    {"submit t3 " + brief + " X a/k; after 999", "X", 1},
		"no longer busy":          {"submit t3 " + brief + " X a/k; after 1000", "X", 0},
		"busy for a waiter":       {"submit t3 " + brief + " X a/k; after 500; submit t4 " + brief + " X a/k; after 999", "X", 1},
		"another key":             {"submit t3 " + brief + " X a/other", "X", 0},
		"shared":                  {"submit t3 " + brief + " S a/k", "S", 0},
		"wanted":                  {"submit t3 " + brief + " S a/k; submit t4 a awaits X a/k; after 9999", "S", 1},
		"wanted long ago":         {"submit t3 " + brief + " S a/k; submit t4 a awaits X a/k; after 10000", "S", 0},
		"shared with a bystander": {"submit t3 " + brief + " S a/k; submit t4 a awaits S a/k", "S", 0},
	} {
		t.Run(name, func(t *testing.T) {
			waiting := c.waiting + strings.Count(c.before, "t4 "+brief)
			suspectB(t, 1).do("%s; submit t9 %s %s a/k", c.before, transfer, c.mode).wantWaiting("b", waiting)
		})
	}
}

func TestKeysInDemandOutlastManyOtherKeys(t *testing.T) {
	var all suspectKeys
	needing := func(key string) *newWork {
		return &newWork{Demand: &Demand{TimeoutMs: 10_000}, locks: []lock.Need{{Key: key, Mode: lock.X}}}
	}
	all.take(needing("a/hot"), "b", 1)
	all.await(all.inDemand(needing("a/hot"), 1), 2)
	for i := range 3 * maxSuspectKeys {
		all.take(needing(fmt.Sprint("a/", i)), "b", 1)
	}
	if hot := all.inDemand(needing("a/hot"), 1); len(hot) != 1 || len(all.byKey) > maxSuspectKeys {
		t.Errorf("%d keys are remembered, and %d of them are the hot key", len(all.byKey), len(hot))
	}
}

func TestSubmissionWithALongTimeoutTestsASuspectServiceWithoutRisk(t *testing.T) {
	const patient = "a b awaits timeout=600000 X a/k"
	p := busyB(t).do("submit t3 %s; submit t4 %s; after 14750", patient, patient)
	p.lacks("BEGIN")
	p.do("after 250").shows("BEGIN t3").wantWaiting("b", 1)
	p.do("answer t3 1 lost; after 1000").wantWaiting("b", 1).lacks("ABORT")
}

func TestSuccessAtAnotherShardClearsASuspectService(t *testing.T) {
	for ageUs, waiting := range map[uint64]int{0: 1, 5_000_000: 1, 1_000_000: 0} { // none, before the failures, and since
		p := suspectB(t, 2).do("submit t8 %s; submit t3 %s", hotTransfer, hotTransfer).wantWaiting("b", 1)
		p.step(&Message{Kind: MessageReachable, From: 1, Service: "b", Token: ageUs})
		p.do("after 250").wantWaiting("b", waiting)
	}
	p := suspectB(t, 2).do("answer t1 0 yes; after 7")
	p.sh.Step(p.time(), &Message{Kind: MessageProbeService, From: 1, Service: "b"})
	if sent := p.sh.Ready().Messages; len(sent) != 1 || sent[0].Token != 7_000 {
		t.Errorf("the response lacks the age of the latest success: %+v", sent)
	}
}
