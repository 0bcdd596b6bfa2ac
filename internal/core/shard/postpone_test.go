package shard

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// transfer is a submission to the healthy service "a" and to "b".
const transfer = "a b awaits timeout=10000"

// outageOfB returns a shard whose calls for t1, request 1, have not reached service "b" for a second.
func outageOfB(t *testing.T, cfg Config) play {
	t.Helper()
	return newPlay(t, cfg).do("after 1; submit t1 b timeout=600000; answer t1 0 down; after 1000; answer t1 0 down")
}

func (p play) count(text string) int { return strings.Count(p.short(p.out.String()), text) }

func (p play) wantWaiting(service string, n int) play {
	p.t.Helper()
	if got := p.sh.Health(service).WaitingSubmissions; got != n {
		p.t.Fatalf("%d submissions wait for %s, want %d", got, service, n)
	}
	return p
}

// wantNothingPostponed checks that the postponed submissions have left nothing behind once the grace period has passed.
func (p play) wantNothingPostponed() {
	p.t.Helper()
	p.do("after %d; after 1000", retryGraceUs/1000)
	all := &p.sh.postponed
	if len(all.byID)+len(all.byKey)+len(all.byKeyText)+len(all.byService)+all.all.Len()+all.lines.Len() > 0 || all.bytes != 0 {
		p.t.Fatalf("left behind: %+v", all)
	}
}

func TestSubmissionWaitsWithoutKeysUntilItsServiceIsBack(t *testing.T) {
	p := outageOfB(t, scenarioDefaults())
	p.do("submit t2 %s X a/k", transfer).wantWaiting("b", 1).lacks("t2")
	p.do("submit t3 a c awaits X a/k; answer t3 0 yes; answer t3 1 yes; answer t3 0 ok; answer t3 1 ok").shows("COMMIT t3")
	p.do("after 9000; answer t1 0 yes").shows("call prepare t2/0").wantWaiting("b", 0)
	p.do("after 9999").lacks("ABORT t2") // the timeout starts again
	p.do("answer t2 0 yes; answer t2 1 yes").shows("reply 2: t2 committing").wantNothingPostponed()
}

func TestSubmissionAbortsIfItsServiceStaysUnreachable(t *testing.T) {
	p := outageOfB(t, scenarioDefaults())
	p.do("submit t2 %s; after 9999", transfer).lacks("t2")
	p.do("after 1").shows("reply 2: t2 aborted (TIMEOUT: b is unreachable, so the transaction never began: says down)")
	p.do("answer t1 0 yes; submit t2 %s", transfer).shows("reply 3: t2 aborted").lacks("BEGIN t2")
	p.wantNothingPostponed()
}

func TestOnlyAnUnreachableServiceMakesSubmissionsWait(t *testing.T) {
	const failing = "after 1; submit t1 b timeout=600000; answer t1 0 down; after 1000"
	for name, before := range map[string]string{
		"for less than a second":  "after 1; submit t1 b timeout=600000; answer t1 0 down; after 999; answer t1 0 down",
		"other errors":            "after 1; submit t1 b timeout=600000; answer t1 0 lost; after 1000; answer t1 0 lost",
		"another error since":     failing + "; answer t1 0 lost",
		"a response to another":   failing + "; submit t3 b; answer t3 0 yes",
		"only its action":         "after 1; submit t1 undoable=b timeout=600000; answer t1 0 down; after 1000; answer t1 0 down",
		"no branch left to retry": failing + "; rollback t1; answer t1 0 down; settle t1 0 rolled_back",
	} {
		t.Run(name, func(t *testing.T) {
			newPlay(t, scenarioDefaults()).do("%s", before).do("submit t2 %s", transfer).shows("BEGIN t2")
		})
	}
	t.Run("the submission has only an action there", func(t *testing.T) {
		outageOfB(t, scenarioDefaults()).do("submit t2 a undoable=b awaits").shows("BEGIN t2")
	})
}

func TestProbesDoNotDependOnTheNumberOfWaitingSubmissions(t *testing.T) {
	for _, waiting := range []int{1, 100} {
		p := outageOfB(t, scenarioDefaults()).do("rollback t1")
		for range 10 { // the backoff grows to its limit
			p.do("answer t1 0 down; after 10000")
		}
		p.do("answer t1 0 down")
		for i := range waiting {
			p.do("submit t%d %s", i+2, transfer)
		}
		for range 8 {
			if p.do("after 250; answer t1 0 down"); p.count("call ") != 1 {
				t.Fatalf("with %d waiting:\n%s", waiting, p.out.String())
			}
		}
		p.do("after 250; answer t1 0 down retry-after=1000").do("after 999").lacks("call ")
	}
}

func TestWaitingSubmissionsBeginInOrderAndGradually(t *testing.T) {
	p := outageOfB(t, scenarioDefaults())
	const first, next = 2, 2 + releaseWindow
	for i := range 3 * releaseWindow {
		p.do("submit t%d %s", first+i, transfer)
	}
	wantBegun := func(from, n int) {
		t.Helper()
		for i := range n {
			p.shows(fmt.Sprintf("call prepare t%d/0", from+i))
		}
		if got := p.count("BEGIN"); got != n {
			t.Fatalf("%d began, want %d", got, n)
		}
	}
	p.do("answer t1 0 yes; after 100")
	wantBegun(first, releaseWindow)
	p.do("answer t2 0 yes; answer t2 1 yes; after 5")
	wantBegun(next, 1)
	p.do("submit t120 %s", transfer).shows("BEGIN t120") // new work does not join the line
	p.do("after 1000")                                   // slow transactions do not stall the line
	wantBegun(next+1, releaseWindow)
	p.do("after 8895") // at their deadline, the rest begin instead of aborting
	wantBegun(next+1+releaseWindow, releaseWindow-1)
}

// The shard forgets transactions during the wait, which outdates the lookups of idempotency keys. The driver then repeats
// the lookup, and sends the submission again.
func TestWaitingSubmissionsWithKeysBeginGraduallyToo(t *testing.T) {
	p := outageOfB(t, scenarioDefaults())
	const first, next = 2, 2 + releaseWindow
	for i := range 3 * releaseWindow {
		p.do("submit t%d %s key=order%d", first+i, transfer, i)
	}
	wantReleased := func(n int) {
		t.Helper()
		if got := p.count("IDEMPOTENCY_KEY_IN_USE"); got != n {
			t.Fatalf("%d were released, want %d", got, n)
		}
	}
	p.sh.forgottenKeys.inherited = 1
	p.do("answer t1 0 yes; after 100")
	wantReleased(releaseWindow)
	p.sh.forgottenKeys.inherited = 0 // as if the lookup had been repeated
	p.do("submit t2 %s key=order0; after 5", transfer).shows("BEGIN t2").wantWaiting("b", 2*releaseWindow)
	p.do("answer t2 0 yes; answer t2 1 yes; after 5").shows(fmt.Sprintf("BEGIN t%d", next)).wantWaiting("b", 2*releaseWindow-1)
}

func TestSubmissionWaitsForEachUnreachableServiceWithOneDeadline(t *testing.T) {
	p := outageOfB(t, scenarioDefaults()).do("submit t2 c timeout=600000; answer t2 0 down; after 1000; answer t2 0 down")
	p.do("submit t3 b c awaits timeout=10000; after 6000; answer t1 0 yes").wantWaiting("b", 0).wantWaiting("c", 1).lacks("t3")
	p.do("after 4000").shows("t3 aborted (TIMEOUT: c is unreachable")
}

func TestRetryOfAWaitingSubmissionKeepsItsPlaceAndDeadline(t *testing.T) {
	retried := func() play {
		p := outageOfB(t, scenarioDefaults()).do("submit t2 %s X a/k; submit t3 %s X a/k; after 5000", transfer, transfer)
		p.do("cancel 2 t2").shows("reply 2: NOT_READY").wantWaiting("b", 1)
		return p.do("after 1000; submit t2 %s X a/k", transfer).wantWaiting("b", 2)
	}
	retried().do("answer t1 0 yes").shows("call prepare t2/0").shows("blocked t3")
	retried().do("after 4000").shows("reply 4: t2 aborted")
}

func TestSubmissionWhoseRequestHasEndedNeverBegins(t *testing.T) {
	p := outageOfB(t, scenarioDefaults()).do("submit t2 %s key=order; cancel 2 t2", transfer)
	p.do("answer t1 0 yes; after 2999").lacks("t2")
	if !p.sh.MayBeginWithKey("", "order", p.nowUs) {
		t.Error("the key is free, although the client may still retry")
	}
	p.do("after 1").lacks("t2")
	if p.sh.MayBeginWithKey("", "order", p.nowUs) {
		t.Error("the key is still in use")
	}
	p.wantNothingPostponed()
}

func TestRecordOfTheIDEndsTheWait(t *testing.T) {
	p := outageOfB(t, scenarioDefaults()).do("submit t2 %s; submit t2 %s; submit t3 %s", transfer, transfer, transfer)
	p.do("rollback t2").shows("reply 2: t2 aborted (CLIENT_ROLLBACK").shows("reply 3: t2 aborted").wantWaiting("b", 1)
	p.do("submit t3 a body=2").shows("reply 4: ID_CONFLICT").wantWaiting("b", 0)
	p.do("answer t1 0 yes").lacks("BEGIN")
	p.wantNothingPostponed()
}

func TestDuplicatesOfAWaitingSubmissionRunOnce(t *testing.T) {
	p := outageOfB(t, scenarioDefaults()).do("submit t2 %s key=order; submit t2 %s key=order", transfer, transfer)
	p.do("submit t3 %s key=order; answer t1 0 yes", transfer).shows("reply 4: IDEMPOTENCY_KEY_IN_USE").lacks("call prepare t3")
	p.do("answer t2 0 yes; answer t2 1 yes").shows("reply 2: t2 committing").shows("reply 3: t2 committing")
	p.wantNothingPostponed()
}

func TestDuplicatesOfACommittedTransactionDoNotWait(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("after 1; submit t1 %s key=order; answer t1 0 yes; answer t1 1 yes", transfer)
	p.do("answer t1 1 down; after 1000; answer t1 1 down; submit t2 %s", transfer).wantWaiting("b", 1)
	p.do("submit t1 %s key=order", transfer).shows("reply 3: t1 committing")
	p.do("submit t3 %s key=order", transfer).shows("reply 4: IDEMPOTENCY_KEY_IN_USE")
}

func TestWaitingSubmissionKeepsItsOwner(t *testing.T) {
	p := outageOfB(t, scenarioDefaults()).do("as name=shop; submit t2 %s key=order; as name=mall", transfer)
	if !p.sh.MayBeginWithKey("shop", "order", p.nowUs) || p.sh.MayBeginWithKey("mall", "order", p.nowUs) {
		t.Error("the key does not belong to its owner alone")
	}
	if !p.sh.MayBeginWithKey("", "order", p.nowUs) || p.sh.MayBeginWithKey("", "other", p.nowUs) {
		t.Error("a caller without a name does not see exactly the keys of all owners")
	}
	p.do("rollback t2").shows("NOT_OWNER").wantWaiting("b", 1)
	p.do("answer t1 0 yes").shows("BEGIN t2").do("rollback t2").shows("NOT_OWNER")
}

func TestNewLeaderKeepsSubmissionsWaiting(t *testing.T) {
	retried := func() play {
		p := outageOfB(t, scenarioDefaults()).do("submit t2 %s; follow", transfer).shows("reply 2: NOT_LEADER").do("lead")
		if !p.sh.MayBeginWithKey("", "order", p.nowUs) {
			t.Error("a key is free before the retries have had time to arrive")
		}
		return p.do("submit t2 %s", transfer).wantWaiting("b", 1)
	}
	retried().do("after 400; answer t1 0 down; after 600; after 250; after 2000").wantWaiting("b", 1)
	retried().do("answer t1 0 yes").shows("BEGIN t2")
	retried().do("after 1000").shows("BEGIN t2") // the call is only slow
}

func TestWaitEndsBeforeTheIDExpires(t *testing.T) {
	cfg := scenarioDefaults()
	cfg.RetainedTransactions, cfg.ForgetBatch = 0, 1
	waiting := func() play {
		return outageOfB(t, cfg).do("submit t3 a b awaits timeout=20000; after 12000").wantWaiting("b", 1)
	}
	// The shard forgets a rolled-back id at once, which expires all ids up to that one.
	waiting().do("rollback t2; after 250").shows("reply 2: t3 aborted (TIMEOUT").wantNothingPostponed()
	waiting().do("rollback t4; after 250").shows("reply 2: OVERLOADED").wantNothingPostponed()
}

func TestWaitingSubmissionsAreLimitedAndLeaveRoomForOthers(t *testing.T) {
	cfg := scenarioDefaults()
	cfg.MaxWaitingRequests = 20
	p := outageOfB(t, cfg).do("submit t2 c timeout=600000; answer t2 0 down; after 1000; answer t2 0 down")
	for i := range cfg.MaxWaitingRequests / 2 {
		p.do("submit t%d %s", 10+i, transfer).lacks("reply")
	}
	p.do("submit t3 %s", transfer).shows(`OVERLOADED (service "b" is unreachable, and 10 submissions are waiting for it)`)
	p.do("submit t4 a c awaits").wantWaiting("c", 1)
	p.do("submit t5 a d awaits").shows("BEGIN t5")
}

func TestWaitingSubmissionsCountAsMemory(t *testing.T) {
	p := outageOfB(t, scenarioDefaults())
	before := p.sh.MemoryUse()
	const measured = 24 << 10 // what a node needs for a waiting request, mostly for its goroutine's stack
	budget := before.Open + 20*measured
	p.step(&Memory{Nodes: []NodeMemory{{Name: "n", BudgetBytes: budget, Use: before}}, Counted: before})
	for i := 2; p.count("OVERLOADED") == 0; i++ {
		if p.do("submit t%d %s", i, transfer); i > 20 {
			t.Fatal("the waiting submissions exceed the budget")
		}
	}
	p.shows(`unfinished work for service "b"`)
	p.do("submit t100 a c awaits").shows("BEGIN t100")
	p.do("after 10000").wantWaiting("b", 0).wantNothingPostponed()
}

func TestShardWaitsOnAnotherShardsReport(t *testing.T) {
	// reported returns a shard that has never called "b", and at which t2 waits for that service.
	reported := func() play {
		cfg := scenarioDefaults()
		cfg.Shards = 2
		p := newPlay(t, cfg).do("after 1")
		p.step(&Message{Kind: MessageUnreachable, From: 1, Service: "b"})
		return p.do("after 15000; submit t2 %s", transfer).wantWaiting("b", 1)
	}
	p := reported()
	for range 8 {
		p.nowUs += probeUs
		p.sh.Step(p.time(), &Tick{})
		if !slices.ContainsFunc(p.sh.Ready().Messages, func(m Message) bool { return m.Kind == MessageProbeService && m.To == 1 }) {
			t.Fatal("no probe was requested")
		}
		p.sh.Advance()
		p.step(&Message{Kind: MessageUnreachable, From: 1, Service: "b"})
	}
	p.sh.Step(p.time(), &Message{Kind: MessageProbeService, From: 1, Service: "b"})
	if sent := p.sh.Ready().Messages; len(sent) != 1 || sent[0].Kind != MessageReachable {
		t.Errorf("the report was passed on: %+v", sent)
	}
	p.wantWaiting("b", 1).step(&Message{Kind: MessageReachable, From: 1, Service: "b"})
	p.shows("BEGIN t2")

	reported().do("after 1000").shows("BEGIN t2") // the reporter does not respond
}

func TestOutageIsReportedToOtherShardsNowAndThen(t *testing.T) {
	cfg := scenarioDefaults()
	cfg.Shards = 2
	p := outageOfB(t, cfg) // which has sent the first report
	reports := func(ev Event) int {
		p.sh.Step(p.time(), ev)
		defer p.act()
		return len(slices.DeleteFunc(slices.Clone(p.sh.Ready().Messages), func(m Message) bool { return m.Kind != MessageUnreachable }))
	}
	sent := 0
	for range 10 {
		p.do("after 1000")
		c := p.calls[testID(1).String()+"/0"]
		sent += reports(&CallDone{ID: c.ID, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Unreachable: true})
	}
	if want := 10_000_000 / reportEveryUs; sent != want {
		t.Errorf("%d reports in ten seconds, want %d", sent, want)
	}
	if reports(&NewLeader{Shard: 1}) != 1 {
		t.Error("a new leader gets no report")
	}
}

func TestServiceThatAsksForALongPauseIsNotUnreachable(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("after 1; submit t1 b timeout=600000; answer t1 0 down; after 1000; answer t1 0 down retry-after=60000")
	p.do("after 1000; submit t2 %s", transfer).shows("call prepare t2/0")
}

func TestResponseOfAnActionDoesNotEndAnOutage(t *testing.T) {
	p := outageOfB(t, scenarioDefaults())
	p.do("submit t2 %s", transfer).wantWaiting("b", 1)
	p.do("submit t3 undoable=b; answer t3 0 done; after 100").shows("COMMIT t3").wantWaiting("b", 1).lacks("t2")
}
