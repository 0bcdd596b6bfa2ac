package shard

import (
	"bytes"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// leads returns a test driver whose replica leads shard 0 in a cluster with the given number of shards.
func leads(t *testing.T, shards uint32) *drive {
	t.Helper()
	cfg := DefaultConfig()
	cfg.Shards, cfg.OverlapCommands = shards, 0
	d := &drive{t: t, s: New(cfg)}
	d.step(&Lead{Term: 1})
	d.apply(1)
	return d
}

// all applies whatever is proposed.
func (d *drive) all() {
	d.t.Helper()
	for len(d.entries) > 0 {
		d.apply(1)
	}
}

func (d *drive) open(token Token, id txnid.ID, timeoutMs uint32) {
	d.t.Helper()
	d.step(&Submit{Token: token, ID: id, Begin: txn.AppendOpen(nil, &txn.Open{ID: id, TimeoutMs: timeoutMs, IdleMs: 600_000}), Wait: WaitNone})
	d.all()
}

// enlist requests a step.
func (d *drive) enlist(token Token, c *txn.Enlist) {
	c.Digest[0] = byte(c.Step)
	d.step(&Enlist{Token: token, ID: c.ID, Step: c.Step, Digest: c.Digest, Enlist: txn.AppendEnlist(nil, c), Locks: c.Locks})
}

// A retried step is recognized even if another version wrote its digest.
func TestRetriedStepIsRecognizedAcrossVersions(t *testing.T) {
	d, id := leads(t, 1), homedID(0, 1, 1)
	d.open(1, id, 60_000)
	d.enlist(2, &txn.Enlist{ID: id, Step: 1, Locks: exclusive("s/a")})
	d.all()
	written := d.s.State().Get(id).Steps[0].Digest
	for token, also := range map[Token][32]byte{3: written, 4: {9}} {
		d.step(&Enlist{Token: token, ID: id, Step: 1, Digest: [32]byte{8}, AltDigest: also})
		d.all()
		rep := d.answered(token)
		if rep == nil || (rep.Err == nil) != (also == written) || rep.Err == nil && !rep.View.Repeated {
			t.Errorf("digest %x: %+v", also[:1], rep)
		}
	}
}

func (d *drive) answered(token Token) *Reply {
	for i := range d.replies {
		if d.replies[i].Token == token {
			return &d.replies[i]
		}
	}
	return nil
}

func homedID(shard, shards uint32, n byte) txnid.ID {
	return txnid.New(1_750_000_000_000+uint64(n), [10]byte{9: n}).WithHome(shard, shards)
}

func exclusive(keys ...string) []lock.Need {
	var needs []lock.Need
	for _, key := range keys {
		needs = append(needs, lock.Need{Key: key, Mode: lock.X})
	}
	return lock.Normalize(needs)
}

// sealing enlists one operation with a lock at shard 1 and requests the commit, leaving the
// SEAL unapplied.
func (d *drive) sealing(id txnid.ID) {
	d.t.Helper()
	d.enlist(2, &txn.Enlist{
		ID: id, Step: 1, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}}, Ops: []txn.EnlistOp{{Payload: []byte(`1`)}},
		Foreign: []txn.LockPart{{Shard: 1, Needs: exclusive("s/a")}},
	})
	d.all()
	d.step(&Message{Kind: MessageGranted, From: 1, ID: id, Request: 1, Token: 1})
	d.all()
	d.step(&Seal{Token: 3, ID: id, Wait: WaitDecided})
}

// Steps queued behind one that turns out to be a duplicate are still processed.
func TestHeldStepsProceedAfterDuplicate(t *testing.T) {
	d := leads(t, 1)
	holder, id := homedID(0, 1, 1), homedID(0, 1, 2)
	d.open(1, holder, 600_000)
	d.enlist(2, &txn.Enlist{ID: holder, Step: 1, Locks: exclusive("s/a")})
	d.all()
	d.open(3, id, 600_000)
	d.enlist(11, &txn.Enlist{ID: id, Step: 1, Locks: exclusive("s/a")})
	d.all()
	d.enlist(12, &txn.Enlist{ID: id, Step: 2, Locks: exclusive("s/b")})
	d.enlist(13, &txn.Enlist{ID: id, Step: 2, Locks: exclusive("s/b")}) // a retry, as after a broken connection
	d.enlist(14, &txn.Enlist{ID: id, Step: 2, Locks: exclusive("s/b")}) // a second retry
	d.enlist(15, &txn.Enlist{ID: id, Step: 3, Locks: exclusive("s/c")})
	d.step(&Rollback{Token: 20, ID: holder})
	d.all()
	for token := Token(11); token <= 15; token++ {
		if d.answered(token) == nil {
			t.Errorf("request %d got no reply although nothing blocks it; %d steps are held", token, len(d.s.runs[id].heldSteps))
		}
	}
}

// Once its commit is requested, a transaction is not aborted for an older one, even to break a
// cycle.
func TestSealedTransactionIsNotWounded(t *testing.T) {
	for _, cycle := range []bool{false, true} {
		d := leads(t, 2)
		id := homedID(0, 2, 2)
		d.open(1, id, 600_000)
		d.sealing(id)
		d.step(&Message{Kind: MessageYieldRequest, From: 1, ID: id, Request: 1, Text: "an older transaction needs it", Waiting: cycle})
		d.all()
		if r := d.s.State().Get(id); r.Status != txn.Preparing {
			t.Errorf("cycle %t: status = %s after the commit request, want preparing: %+v", cycle, r.Status, r.Abort)
		}
	}
}

// A transaction still times out in phase 1 if its deadline passes while an ABORT is in flight, and the state machine
// then ignores that ABORT.
func TestTimeoutStillFiresAfterAnIgnoredAbort(t *testing.T) {
	d := leads(t, 2)
	id := homedID(0, 2, 2)
	d.open(1, id, 1000)
	d.sealing(id)
	d.step(&Message{Kind: MessageYieldRequest, From: 1, ID: id, Request: 1, Text: "an older transaction needs it"})
	d.nowUs += 1_100_000
	d.step(&Tick{})
	d.all()
	for range 100 { // no participant votes
		d.nowUs += 1_100_000
		d.step(&Tick{})
		d.all()
	}
	if r := d.s.State().Get(id); !r.Status.Decided() || r.Abort == nil || r.Abort.Reason != reason.Timeout {
		t.Errorf("status = %s long after the timeout, want a timeout abort", r.Status)
	}
}

// A participant that reports its branch as lost has refused the one-phase prepare.
func TestLostBranchCountsAsAOnePhaseRefusal(t *testing.T) {
	d := leads(t, 1)
	id := homedID(0, 1, 1)
	b := txn.Begin{ID: id, TimeoutMs: 1000, OnePhase: true, Branches: []txn.BeginBranch{{Service: "s", Generation: 1, Ops: [][]byte{[]byte(`1`)}}}, Locks: exclusive("s/a")}
	d.step(&Submit{Token: 1, ID: id, Begin: txn.AppendBegin(nil, &b), Locks: b.Locks, Wait: WaitDecided})
	d.all()
	for range 20 {
		r := d.s.runs[id]
		if r == nil {
			break
		}
		d.step(&CallDone{ID: id, Phase: PhasePrepare, Attempt: r.branches[0].attempt, Term: 1, Response: Lost, Reason: "EXECUTION_LOST: gone"})
		d.all()
	}
	if r := d.s.State().Get(id); !r.Status.Decided() {
		t.Errorf("status = %s after %d refusals, want a decision", r.Status, d.s.runs[id].branches[0].attempt)
	}
}

// A lock request from another shard that has no effect must not leak leader memory.
func TestObsoleteClaimsDoNotLeak(t *testing.T) {
	d := leads(t, 2)
	id, other := homedID(1, 2, 2), homedID(1, 2, 3)
	ask := func(id txnid.ID, request uint32, key string) {
		d.step(&Message{Kind: MessageLockRequest, From: 1, ID: id, Request: request, AgeMs: id.UnixMs(), Needs: exclusive(key)})
	}
	ask(id, 1, "s/a")
	ask(other, 1, "s/a") // with a waiter, the release below is proposed immediately
	d.all()
	d.step(&Message{Kind: MessageRelease, From: 1, ID: id, Waiting: true, Token: 5})
	ask(id, 2, "s/b") // a request that the release has overtaken
	d.all()
	d.step(&Message{Kind: MessageRelease, From: 1, ID: id, Token: 5})
	d.all()
	if c := d.s.State().ForeignClaim(id); c != nil {
		t.Fatalf("claim %+v", c)
	}
	if n := len(d.s.foreign.claimProposed); n != 0 {
		t.Errorf("%d requests are still tracked as proposed, want 0", n)
	}
}

// A holder need not yield to an older transaction that has stopped waiting.
func TestHolderDoesNotYieldToFormerWaiter(t *testing.T) {
	d := leads(t, 2)
	older, younger := homedID(0, 2, 1), homedID(1, 2, 2)
	d.step(&Message{Kind: MessageLockRequest, From: 1, ID: younger, Request: 1, AgeMs: 1_750_000_000_500, Needs: exclusive("s/a")})
	d.all()
	b := txn.Begin{ID: older, TimeoutMs: 1000, Branches: []txn.BeginBranch{{Service: "s", Generation: 1, Ops: [][]byte{[]byte(`1`)}}}, Locks: exclusive("s/a")}
	d.step(&Submit{Token: 1, ID: older, Begin: txn.AppendBegin(nil, &b), Locks: b.Locks, Wait: WaitDecided})
	d.all()
	d.step(&Rollback{Token: 2, ID: older})
	d.all()
	for range 5 {
		d.nowUs += 250_000
		d.s.Step(d.time(), &Tick{})
		for _, m := range d.s.Ready().Messages {
			if m.Kind == MessageYieldRequest {
				t.Fatalf("unexpected request that %s yield: %s", m.ID, m.Text)
			}
		}
		d.act()
	}
}

// A step that arrives while the SEAL is in flight is rejected without waiting for the
// decision.
func TestStepAfterSealIsRejected(t *testing.T) {
	d := leads(t, 2)
	id := homedID(0, 2, 2)
	d.open(1, id, 600_000)
	d.sealing(id)
	d.enlist(5, &txn.Enlist{ID: id, Step: 2, Locks: exclusive("s/b")})
	d.all()
	if r := d.s.State().Get(id); r.Status != txn.Preparing {
		t.Fatalf("status = %s, want preparing", r.Status)
	}
	if r := d.answered(5); r == nil || r.Err == nil || r.Err.Code != reason.CommitAsked {
		t.Errorf("reply = %+v, want reason.CommitAsked", r)
	}
}

// A draining service grants no locks to a step without operations, even while the drain record is in flight. Locks are
// computed from one registration of the service. Without this rule, the service could be registered with new partitions
// while a key is still held under the old partitions.
func TestDrainingServiceGrantsNoNewLocks(t *testing.T) {
	register := func(d *drive, partitions uint32) {
		d.step(&PutService{Token: 90, Service: &txn.Service{
			Name: "s", PrepareURL: "http://s/p", CommitURL: "http://s/c", RollbackURL: "http://s/r",
			MaxInFlight: 1, PrepareTimeoutMs: 1000, FinishTimeoutMs: 1000, Partitions: partitions,
		}})
		d.all()
	}
	lockOnly := func(d *drive, token Token, id txnid.ID, generation uint64) {
		c := &txn.Enlist{ID: id, Step: uint32(token), Locks: exclusive("s/a")}
		c.Digest[0] = byte(c.Step)
		d.step(&Enlist{
			Token: token, ID: id, Step: c.Step, Digest: c.Digest, Enlist: txn.AppendEnlist(nil, c), Locks: c.Locks,
			LocksOf: []Registration{{Service: "s", Generation: generation}},
		})
	}
	wants := func(d *drive, token Token, code reason.Code) {
		t.Helper()
		if r := d.answered(token); r == nil || code == "" && r.Err != nil || code != "" && (r.Err == nil || r.Err.Code != code) {
			t.Errorf("request %d: got %+v, want %q", token, r, code)
		}
	}
	id, other := homedID(0, 1, 1), homedID(0, 1, 2)
	for name, drains := range map[string]func(d *drive){
		"the registry's shard": func(d *drive) { d.step(&DeleteService{Token: 10, Name: "s"}) },
		"another shard":        func(d *drive) { d.step(&Message{Kind: MessageDrain, From: 0, Service: "s", Generation: 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			d := leads(t, 1)
			register(d, 1)
			d.open(1, id, 600_000)
			d.open(2, other, 600_000)
			lockOnly(d, 3, id, 1) // before the drain: the removal must wait for this lock
			drains(d)
			lockOnly(d, 4, other, 1) // while the drain is in flight
			d.all()
			wants(d, 3, "")
			wants(d, 4, reason.ServiceDraining)
			lockOnly(d, 5, other, 1) // after the drain is applied
			d.all()
			wants(d, 5, reason.ServiceDraining)
			if d.s.st.Service("s") == nil || !d.s.inUse("s") {
				t.Error("the service was removed while its lock was held")
			}
		})
	}
	d := leads(t, 1)
	register(d, 1)
	d.open(1, id, 600_000)
	d.step(&DeleteService{Token: 10, Name: "s"})
	d.all()
	register(d, 2)
	lockOnly(d, 3, id, 1)
	d.all()
	wants(d, 3, reason.UnknownService)
	lockOnly(d, 4, id, 2)
	d.all()
	wants(d, 4, "")
}

// calls collects the calls of one event.
func (d *drive) calls(ev Event) []Call {
	d.s.Step(d.time(), ev)
	calls := append([]Call(nil), d.s.Ready().Calls...)
	d.act()
	return calls
}

// allCalls applies whatever is proposed and returns the calls.
func (d *drive) allCalls(term uint64) (calls []Call) {
	for len(d.entries) > 0 {
		d.index++
		if err := d.s.Apply(d.time(), d.index, term, d.entries[0]); err != nil {
			d.t.Fatal(err)
		}
		d.entries = d.entries[1:]
		calls = append(calls, d.s.Ready().Calls...)
		d.act()
	}
	return calls
}

// Leadership can be lost and regained within a term, after a failed append or transfer. A
// response to a call from the first period must not be matched to a new call for a different
// operation.
func TestStaleResponseFromSameTermIsIgnored(t *testing.T) {
	d := leads(t, 1)
	id := homedID(0, 1, 1)
	d.open(1, id, 600_000)
	result := func(s string) []byte { return []byte(s) }
	// Step 1 sends two reads in one call. Step 2 sends a third, whose response is delayed.
	d.enlist(2, &txn.Enlist{
		ID: id, Step: 1, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}},
		Ops:   []txn.EnlistOp{{Payload: []byte(`"read a"`), Now: true}, {Payload: []byte(`"read b"`), Now: true}},
		Locks: exclusive("s/a", "s/b"),
	})
	first := d.allCalls(1)
	if len(first) != 1 || len(first[0].Operations) != 2 {
		t.Fatalf("calls = %+v, want one with two operations", first)
	}
	d.step(&CallDone{ID: id, Phase: PhaseExecute, Attempt: first[0].Attempt, Term: 1, Response: Executed, Results: [][]byte{result("a"), result("b")}, Execution: "x"})
	if r := d.answered(2); r == nil || r.Err != nil {
		t.Fatalf("step 1: %+v", r)
	}
	d.enlist(3, &txn.Enlist{
		ID: id, Step: 2, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}},
		Ops: []txn.EnlistOp{{Payload: []byte(`"read c"`), Now: true}}, Locks: exclusive("s/c"),
	})
	late := d.allCalls(1)
	if len(late) != 1 || late[0].First != 2 {
		t.Fatalf("calls = %+v, want one with First = 2", late)
	}

	// Step down and lead again in the same term, as the driver does in runner.proposalFailed.
	d.step(&StepDown{})
	d.step(&Lead{Term: 1})
	again := d.allCalls(1)
	if !d.s.Leading() || len(again) != 1 || again[0].First != 0 || len(again[0].Operations) != 1 {
		t.Fatalf("calls = %+v, want one with only the first operation", again)
	}
	again = d.calls(&CallDone{ID: id, Phase: PhaseExecute, Attempt: again[0].Attempt, Term: 1, Response: Executed, Results: [][]byte{result("a")}, Execution: "x"})
	if len(again) != 1 || again[0].First != 1 {
		t.Fatalf("calls = %+v, want one with First = 1", again)
	}
	// The delayed response arrives. It is for operation 3, "read c".
	third := d.calls(&CallDone{ID: id, Phase: PhaseExecute, Attempt: late[0].Attempt, Term: 1, Response: Executed, Results: [][]byte{result("c")}, Execution: "x"})
	// The response to the current call follows.
	d.calls(&CallDone{ID: id, Phase: PhaseExecute, Attempt: again[0].Attempt, Term: 1, Response: Executed, Results: [][]byte{result("b")}, Execution: "x"})
	for _, c := range third {
		d.calls(&CallDone{ID: id, Phase: PhaseExecute, Attempt: c.Attempt, Term: 1, Response: Executed, Results: [][]byte{result("c")}, Execution: "x"})
	}
	// The client retries step 1, as it must after a leadership change.
	d.enlist(4, &txn.Enlist{
		ID: id, Step: 1, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}},
		Ops:   []txn.EnlistOp{{Payload: []byte(`"read a"`), Now: true}, {Payload: []byte(`"read b"`), Now: true}},
		Locks: exclusive("s/a", "s/b"),
	})
	d.all()
	r := d.answered(4)
	if r == nil || r.View == nil {
		t.Fatalf("step 1 again: %+v", r)
	}
	if got := string(r.View.StepResults[1]); got != "b" {
		t.Errorf("the read of b returns %q, which is what the read of c returned", got)
	}
}

// A transaction that yields its locks and queues again must inquire about the holder like any
// new waiter, because the holder's release may be lost in a crash.
func TestRequeuedWaiterInquiresAboutTheLockHolder(t *testing.T) {
	d := leads(t, 2)
	id, older := homedID(0, 2, 2), homedID(1, 2, 1)
	b := txn.Begin{
		ID: id, TimeoutMs: 600_000, Branches: []txn.BeginBranch{{Service: "s", Generation: 1, Ops: [][]byte{[]byte(`1`)}}}, Locks: exclusive("s/a"),
		Foreign: []txn.LockPart{{Shard: 1, Needs: exclusive("s/b")}},
	}
	d.step(&Submit{Token: 1, ID: id, Begin: txn.AppendBegin(nil, &b), Locks: b.Locks, Wait: WaitDecided})
	d.all() // the transaction holds s/a, and waits for s/b at shard 1
	d.step(&Message{Kind: MessageLockRequest, From: 1, ID: older, Request: 1, AgeMs: 1, Needs: exclusive("s/a")})
	d.all()
	if c := d.s.State().ForeignClaim(older); c == nil || !c.Granted {
		t.Fatalf("the older transaction's claim = %+v, want granted", c)
	}
	if _, _, waits := d.s.State().Waiting(id, 1); !waits {
		t.Fatal("the transaction is not waiting")
	}
	// The older transaction ends, and its home leader crashes before sending the release.
	handleInquiry := 0
	for range 10 {
		d.nowUs += 250_000
		d.s.Step(d.time(), &Tick{})
		for _, m := range d.s.Ready().Messages {
			if m.Kind == MessageInquire && m.ID == older {
				handleInquiry++
			}
		}
		d.act()
	}
	if handleInquiry == 0 {
		t.Error("no inquiry about the holder within 2.5 s")
	}
}

// An execute stays within a participant's limit of operations per call (64 by default in the
// SDK), however many steps were granted during the previous call.
func TestExecuteLimitsOperationsPerCall(t *testing.T) {
	d := leads(t, 1)
	id := homedID(0, 1, 1)
	d.open(1, id, 600_000)
	step := func(n uint32) {
		d.enlist(Token(10+n), &txn.Enlist{
			ID: id, Step: n, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}},
			Ops: []txn.EnlistOp{{Payload: []byte(`1`), Now: true}}, Locks: exclusive("s/a"),
		})
	}
	step(1)
	first := d.allCalls(1)
	for n := uint32(2); n <= 100; n++ { // the participant is slow
		step(n)
		d.all()
	}
	next := d.calls(&CallDone{ID: id, Phase: PhaseExecute, Attempt: first[0].Attempt, Term: 1, Response: Executed, Results: [][]byte{[]byte(`1`)}, Execution: "x"})
	if n := len(next[0].Operations); n > 64 {
		t.Errorf("execute has %d operations, want at most 64", n)
	}
}

// Results are retained while their transaction is open, up to a limit.
func TestStepResultsAreLimited(t *testing.T) {
	d := leads(t, 1)
	id := homedID(0, 1, 1)
	d.open(1, id, 600_000)
	half := append(append([]byte{'"'}, bytes.Repeat([]byte("x"), maxStepResultBytes/2-2)...), '"')
	step := func(n uint32, result []byte) {
		d.enlist(Token(10+n), &txn.Enlist{
			ID: id, Step: n, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}},
			Ops: []txn.EnlistOp{{Payload: []byte(`1`), Now: true}}, Locks: exclusive("s/a"),
		})
		c := d.allCalls(1)[0]
		d.step(&CallDone{ID: id, Phase: PhaseExecute, Attempt: c.Attempt, Term: 1, Response: Executed, Results: [][]byte{result}, Execution: "x"})
		d.all()
	}
	step(1, half)
	step(2, half)
	if r := d.answered(12); r == nil || r.Err != nil || len(r.View.StepResults[0]) != len(half) {
		t.Fatalf("reply at the limit = %+v, want the full result", r)
	}
	step(3, []byte(`1`))
	if a := d.s.State().Get(id).Abort; a == nil || a.Reason != reason.ExecuteRefused || a.Service != "s" || !strings.Contains(a.Message, strconv.Itoa(maxStepResultBytes)) {
		t.Errorf("more: %+v", a)
	}
}

// A one-shot transaction that yields at another shard requeues transparently even if the key's
// queue is full, as it does at its home shard.
func TestYieldingTransactionRequeuesDespiteAFullQueue(t *testing.T) {
	d := leads(t, 2)
	d.s.cfg.MaxKeyWaiters = 1
	younger, older := homedID(1, 2, 2), homedID(1, 2, 1)
	ask := func(id txnid.ID, request uint32, age uint64) {
		d.step(&Message{Kind: MessageLockRequest, From: 1, ID: id, Request: request, AgeMs: age, Whole: true, Needs: exclusive("s/a")})
		d.all()
	}
	ask(younger, 1, 2)
	ask(older, 1, 1) // waits, so the younger one must yield
	if c := d.s.State().ForeignClaim(younger); c == nil || !c.Granted || !c.YieldRequested {
		t.Fatalf("claim = %+v, want Granted and AskedToGiveWay", c)
	}
	// The younger transaction's home has recorded YIELD, and requests the lock again.
	d.s.Step(d.time(), &Message{Kind: MessageLockRequest, From: 1, ID: younger, Request: 2, AgeMs: 2, Whole: true, Needs: exclusive("s/a")})
	for _, m := range d.s.Ready().Messages {
		if m.Kind == MessageRejected {
			t.Errorf("%s was rejected after yielding, which aborts it: %s", m.ID, m.Text)
		}
	}
	d.act()
	d.all()
	if c := d.s.State().ForeignClaim(older); !c.Granted {
		t.Error("the yielded lock was not granted to the older transaction")
	}
}

// A full queue must not stop the key's holder from upgrading its update lock, or the queue
// would never drain.
func TestHolderUpgradesDespiteFullQueue(t *testing.T) {
	update := lock.Normalize([]lock.Need{{Key: "s/a", Mode: lock.U}})
	t.Run("at home", func(t *testing.T) {
		d := leads(t, 1)
		d.s.cfg.MaxKeyWaiters = 1
		holder, waiter := homedID(0, 1, 1), homedID(0, 1, 2)
		d.open(1, holder, 600_000)
		d.open(2, waiter, 600_000)
		d.enlist(3, &txn.Enlist{ID: holder, Step: 1, Locks: update})
		d.all()
		d.enlist(4, &txn.Enlist{ID: waiter, Step: 1, Locks: update})
		d.all()
		d.enlist(5, &txn.Enlist{ID: holder, Step: 2, Locks: exclusive("s/a")})
		d.all()
		if r := d.answered(5); r == nil || r.Err != nil {
			t.Errorf("the holder's next step: %+v", r)
		}
	})
	t.Run("at another shard", func(t *testing.T) {
		d := leads(t, 2)
		d.s.cfg.MaxKeyWaiters = 1
		holder, waiter := homedID(1, 2, 1), homedID(1, 2, 2)
		d.step(&Message{Kind: MessageLockRequest, From: 1, ID: holder, Request: 1, AgeMs: 1, Needs: update})
		d.step(&Message{Kind: MessageLockRequest, From: 1, ID: waiter, Request: 1, AgeMs: 2, Needs: update})
		d.all()
		d.s.Step(d.time(), &Message{Kind: MessageLockRequest, From: 1, ID: holder, Request: 2, AgeMs: 1, Needs: exclusive("s/a")})
		for _, m := range d.s.Ready().Messages {
			if m.Kind == MessageRejected && m.ID == holder {
				t.Errorf("the holder was rejected, which aborts it: %s", m.Text)
			}
		}
		d.act()
	})
}

// A full queue admits a transaction that is older than its waiters. Outside the queue it could
// not wound the holder, and would deadlock if it held a key that the holder needs.
func TestFullQueueAdmitsOlderTransaction(t *testing.T) {
	t.Run("at home", func(t *testing.T) {
		d := leads(t, 1)
		d.s.cfg.MaxKeyWaiters = 1
		older, holder, waiter, youngest := homedID(0, 1, 1), homedID(0, 1, 2), homedID(0, 1, 3), homedID(0, 1, 4)
		for i, id := range []txnid.ID{older, holder, waiter, youngest} {
			d.open(Token(i+1), id, 600_000)
		}
		d.enlist(5, &txn.Enlist{ID: holder, Step: 1, Locks: exclusive("s/a")})
		d.enlist(6, &txn.Enlist{ID: waiter, Step: 1, Locks: exclusive("s/a")})
		d.all()
		d.enlist(7, &txn.Enlist{ID: youngest, Step: 1, Locks: exclusive("s/a")})
		if r := d.answered(7); r == nil || r.Err == nil || r.Err.Code != reason.TooManyWaiters {
			t.Errorf("reply to the youngest = %+v, want TOO_MANY_WAITERS", r)
		}
		d.enlist(8, &txn.Enlist{ID: older, Step: 1, Locks: exclusive("s/a")})
		d.all()
		if r := d.answered(8); r == nil || r.Err != nil {
			t.Errorf("reply to the oldest = %+v, want success", r)
		}
		if a := d.s.State().Get(holder).Abort; a == nil || a.Reason != reason.Wounded {
			t.Errorf("the holder's abort = %+v, want WOUNDED", a)
		}
	})
	t.Run("at another shard", func(t *testing.T) {
		d := leads(t, 2)
		d.s.cfg.MaxKeyWaiters = 1
		ask := func(n byte) {
			d.s.Step(d.time(), &Message{Kind: MessageLockRequest, From: 1, ID: homedID(1, 2, n), Request: 1, AgeMs: uint64(n), Needs: exclusive("s/a")})
			for _, m := range d.s.Ready().Messages {
				if refused := m.Kind == MessageRejected; refused != (n == 4) {
					t.Errorf("%d: %+v", n, m)
				}
			}
			d.act()
			d.all()
		}
		for _, n := range []byte{2, 3, 4, 1} {
			ask(n)
		}
		if c := d.s.State().ForeignClaim(homedID(1, 2, 2)); c == nil || !c.YieldRequested {
			t.Errorf("the holder's claim = %+v, want AskedToGiveWay", c)
		}
		if d.s.State().ForeignClaim(homedID(1, 2, 4)) != nil {
			t.Error("a full queue admitted a younger transaction")
		}
	})
}

// Commits and rollbacks are accepted at the limit of waiting requests, because they unblock
// those requests.
func TestCommitIsAcceptedAtWaitingLimit(t *testing.T) {
	d := leads(t, 1)
	d.s.cfg.MaxWaitingRequests = 2
	holder := homedID(0, 1, 1)
	d.open(1, holder, 600_000)
	d.enlist(2, &txn.Enlist{ID: holder, Step: 1, Branches: []txn.EnlistBranch{{Service: "s", Generation: 1}}, Ops: []txn.EnlistOp{{Payload: []byte(`1`)}}, Locks: exclusive("s/a")})
	d.all()
	for n := byte(2); n < 4; n++ {
		b := txn.Begin{ID: homedID(0, 1, n), TimeoutMs: 600_000, Branches: []txn.BeginBranch{{Service: "s", Generation: 1, Ops: [][]byte{[]byte(`1`)}}}, Locks: exclusive("s/a")}
		d.step(&Submit{Token: Token(n + 10), ID: b.ID, Begin: txn.AppendBegin(nil, &b), Locks: b.Locks, Wait: WaitDecided})
		d.all()
	}
	d.step(&Seal{Token: 20, ID: holder, Wait: WaitDecided})
	d.all()
	if r := d.answered(20); r != nil && r.Err != nil {
		t.Errorf("the commit of the holder: %v", r.Err)
	}
	d.step(&Rollback{Token: 21, ID: holder})
	d.all()
	if r := d.answered(21); r != nil && r.Err != nil {
		t.Errorf("its rollback: %v", r.Err)
	}
}

// The message of a lock timeout names the time limit, even if the other shard has not reported which key is contended.
func TestLockTimeoutNamesItsLimitWithoutAKey(t *testing.T) {
	d := leads(t, 2)
	d.s.cfg.MaxLockWaitUs = 200_000
	id := homedID(0, 2, 1)
	b := txn.Begin{
		ID: id, TimeoutMs: 600_000, Branches: []txn.BeginBranch{{Service: "s", Generation: 1, Ops: [][]byte{[]byte(`1`)}}},
		Foreign: []txn.LockPart{{Shard: 1, Needs: exclusive("s/b")}},
	}
	d.step(&Submit{Token: 1, ID: id, Begin: txn.AppendBegin(nil, &b), Wait: WaitDecided})
	d.all()
	d.nowUs += 200_000
	d.step(&Tick{})
	d.all()
	const want = "waited for 200 ms (the lock wait limit) for its locks"
	if got := d.s.State().Get(id).Abort; got == nil || got.Message != want {
		t.Errorf("abort = %+v, want the message %q", got, want)
	}
}
