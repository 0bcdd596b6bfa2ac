package shard

import (
	"cmp"
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file infers an outage from calls that hang or get errors, such as a proxy's 502. A service's flow.Health says for
// how long all calls have failed. That is not enough, because a working service can look the same:
//
//	one bad payload                  several transactions must have begun to fail since the last success
//	a 202, a 429 or a lock conflict  the service has responded on purpose, so the evidence starts again
//	a slow call                      a timeout counts only once no longer attempt can follow
//	one failed customer or database  a branch that keeps failing while others succeed, at any shard, defers the verdict
//
// Transactions with fail_fast give up on a service that is inOutage; see fail_fast.go. Submissions wait for a service that
// isSuspect; see postpone.go. That verdict may still be wrong, and the branches that keep failing cannot disprove it,
// because their own payloads may be the cause. So submissions with other payloads test the service: at once if their keys
// are not in demand (quiet_keys.go), and otherwise when their wait times out (admitsTest).

const (
	// growingAttempts is how many timeouts of a prepare give its next attempt more time (rm.Endpoint).
	growingAttempts = 2
	// A service is not suspect for partlyFailingUs after a sign that only some of its calls fail. The time covers the
	// longest attempt and its backoff. See TestFailedPartitionSparesTheOtherCustomers.
	partlyFailingUs = 60_000_000
	// A test holds keys for as long as a call takes to fail. Its keys then rest for keyRest times as long, up to maxKeyRestUs,
	// for each shard. See TestSickServiceLeavesTheKeysOfHealthyServicesFree. Tests with other keys may follow after probeUs
	// for each shard, while at most maxRestingKeys rest. See TestBusyCustomersFailuresDoNotUseUpTheTests.
	keyRest        = 10
	maxKeyRestUs   = 10_000_000
	maxRestingKeys = 1024
	// untestedUs is how long a test waits for a submission to time out, once no key rests. It exceeds the default timeout.
	// See TestOneCustomersFailuresInAQuietHourSpareTheNext.
	untestedUs = 15_000_000
	// testResultUs is how long other submissions that time out wait for the result of a test.
	testResultUs = 1_000_000
)

// suspicion adds to a service's flow.Health which transactions have failed. Use it through participant.evidence.
type suspicion struct {
	aliveUs int64 // the service's latest sign of life; the other fields describe the time since then
	// first is the first transaction that has begun to fail. provenUs is when a second one has, or when a failure had a
	// cause that no payload can explain. Otherwise it is 0.
	first    txnid.ID
	provenUs int64
	// witness is a prepared branch that has failed. It is retried early, to find out when the service is back.
	witness branchRef
	// unfinished is true if a call of a decided transaction has failed.
	unfinished bool

	failureUs int64 // the longest time that a call took to fail
	testedUs  int64 // when the latest test began
	// resting has the keys of recent tests, and until when no test may take each. restedUs is the latest of those times.
	resting     map[string]int64
	restedUs    int64
	askedShards uint32 // how many times another shard was asked for its latest success

	quiet quietTests
}

func (p *participant) evidence() *suspicion {
	if p.health.RespondedUs > p.suspicion.aliveUs {
		p.suspicion = suspicion{aliveUs: p.health.RespondedUs}
	}
	return &p.suspicion
}

// keepsFailing reports whether a branch awaits a response from the service, and all calls have been failing for at least
// flow.OutageUs, without a sign of life. p may be nil.
func (p *participant) keepsFailing(nowUs int64) bool {
	return p != nil && p.awaited > 0 && p.health.DownSince(nowUs) && nowUs-p.evidence().aliveUs >= flow.OutageUs
}

// inOutage reports whether a service keeps failing, and no single transaction explains that. p may be nil.
func (p *participant) inOutage(nowUs int64) bool {
	return p.keepsFailing(nowUs) && p.evidence().provenUs > 0
}

// suspectFromUs returns when a service that is inOutage became suspect, or will.
func (p *participant) suspectFromUs() int64 {
	e := p.evidence()
	return max(max(p.health.FailingUs, e.aliveUs)+flow.OutageUs, e.provenUs, p.partlyFailingUntilUs)
}

// isSuspect reports whether a service seems unable to prepare any branch. Failed actions are not enough, because an action
// may have an address of its own. p may be nil.
func (s *Shard) isSuspect(p *participant) bool {
	return p.inOutage(s.now.MonoUs) && s.now.MonoUs >= p.suspectFromUs() && s.awaitingRun(p, p.evidence().witness) != nil
}

// weighFailure updates the evidence against a service from the result of a call that its branch was waiting for.
func (s *Shard) weighFailure(r *run, ev *CallDone) {
	i, nowUs := int(ev.Branch), s.now.MonoUs
	b := &r.branches[i]
	p := b.awaiting
	if ev.Response != Indefinite || p == nil || ev.Cause == failure.Unsent || r.isCheck(i) || s.clientMayBlock(r, i) {
		return
	}
	switch ev.Cause { //nolint:exhaustive // the other causes are failures
	case failure.InProgress, failure.RateLimited, failure.LockConflict, failure.BranchLimit:
		p.suspicion = suspicion{aliveUs: nowUs}
		p.voting.Responded(nowUs)
		return
	}
	b.failingUs = cmp.Or(b.failingUs, nowUs)
	prepared := r.t.Branches[i].Action == nil
	// As an outage begins, the last successes overlap with the first failures. So an immediate success does not count.
	if prepared && p.health.RespondedUs > b.failedUs && p.health.RespondedUs-b.failingUs >= unreachableAfterUs {
		p.partlyFailingUntilUs = nowUs + partlyFailingUs
	}
	if r.lastChance && ev.Phase == PhasePrepare && s.isSuspect(p) {
		r.deadlineUs = nowUs
		s.startTimer(timer{atUs: nowUs, id: r.t.ID, branch: noBranch})
	}
	e := p.evidence()
	e.failureUs = max(e.failureUs, ev.TookUs)
	if ev.Unreachable || ev.Cause == failure.Silent && ev.Undelivered {
		e.provenUs = cmp.Or(e.provenUs, max(nowUs, 1))
	} else if ev.TimedOut && !r.t.Status.Decided() && b.timeouts < growingAttempts {
		return
	}
	e.unfinished = e.unfinished || r.t.Status.Decided()
	s.countFailure(r, i, prepared && ev.RetryAfterUs <= unreachableAfterUs)
}

// weighTimeout counts the calls that are outstanding at their transaction's timeout as failures.
func (s *Shard) weighTimeout(r *run) {
	if r.t.Status.Decided() || r.deciding {
		return
	}
	for i := range r.branches {
		// A call that the service has throttled may be waiting for its turn in this node.
		if b := &r.branches[i]; b.calling && b.awaiting != nil && !b.throttled && !r.isCheck(i) {
			b.failingUs = cmp.Or(b.failingUs, s.now.MonoUs)
			s.countFailure(r, i, r.t.Branches[i].Action == nil)
		}
	}
}

// countFailure counts a branch against its service, unless the service has shown life since the branch began to fail.
func (s *Shard) countFailure(r *run, i int, mayWitness bool) {
	p := r.branches[i].awaiting
	e := p.evidence()
	switch {
	case r.branches[i].failingUs < e.aliveUs:
		return
	case e.first.IsZero():
		e.first = r.t.ID
	case e.first != r.t.ID:
		e.provenUs = cmp.Or(e.provenUs, max(s.now.MonoUs, 1))
	}
	if mayWitness && s.awaitingRun(p, e.witness) == nil {
		e.witness = branchRef{r.t.ID, i}
	}
}

// admitsTest reports whether a submission whose wait has timed out may begin, to test a suspect service. Such a submission
// has nothing to lose. It gets one attempt (run.lastChance), so that it holds its keys only briefly.
func (s *Shard) admitsTest(p *participant, w *newWork) bool {
	e, nowUs := p.evidence(), s.now.MonoUs
	if nowUs >= e.restedUs {
		return true
	}
	return nowUs >= e.testedUs+probeUs*int64(s.cfg.Shards) && len(e.resting) <= maxRestingKeys &&
		!slices.ContainsFunc(w.exclusiveKeys(), func(key string) bool { return nowUs < e.resting[key] })
}

// isUntested reports whether any submission may begin, to test a suspect service. Timeouts may be long, or clients may give
// up first. The submission keeps its full timeout, because it might have outlasted the outage.
func (s *Shard) isUntested(p *participant) bool {
	return s.now.MonoUs >= max(p.evidence().restedUs, p.suspectFromUs())+untestedUs
}

func (s *Shard) startTest(p *participant, w *newWork) {
	e, nowUs := p.evidence(), s.now.MonoUs
	if w.quietTest {
		e.quiet.start(w, nowUs)
		return
	}
	e.testedUs, e.restedUs = nowUs, nowUs+min(max(keyRest*e.failureUs, probeUs), maxKeyRestUs)*int64(s.cfg.Shards)
	if e.resting == nil {
		e.resting = map[string]int64{}
	}
	maps.DeleteFunc(e.resting, func(_ string, untilUs int64) bool { return untilUs <= nowUs }) // order does not matter: each is independent
	for _, key := range w.exclusiveKeys() {
		e.resting[key] = e.restedUs
	}
}

// exclusiveKeys returns the keys for which transactions like this one would queue. Work without such keys may queue inside
// its services instead, so all of it shares the empty key.
func (w *newWork) exclusiveKeys() (keys []string) {
	for _, part := range append([]txn.LockPart{{Needs: w.locks}}, w.Foreign...) {
		for _, n := range part.Needs {
			if !lock.Compatible(n.Mode, n.Mode) {
				keys = append(keys, n.Key)
			}
		}
	}
	if len(keys) == 0 {
		return []string{""}
	}
	return keys
}

// awaitsTestResult reports whether a test of a suspect service has just begun.
func (s *Shard) awaitsTestResult(p *participant) bool {
	return s.isSuspect(p) && s.now.MonoUs-p.evidence().testedUs < testResultUs
}

// probeSuspect retries the witness, and asks the next of the other shards for its latest success. A shard sees only some
// of the calls, and those may all belong to one failed customer.
func (s *Shard) probeSuspect(service string, p *participant) {
	e := p.evidence()
	s.retryWitness(s.awaitingRun(p, e.witness), e.witness.branch)
	if others := s.cfg.Shards - 1; others > 0 {
		s.send(Message{Kind: MessageProbeService, To: (s.cfg.Shard + 1 + e.askedShards%others) % s.cfg.Shards, Service: service})
		e.askedShards++
	}
}

// succeededElsewhere handles the time of a service's latest definite response to another shard.
func (p *participant) succeededElsewhere(atUs int64) {
	if p.health.Failing() && atUs-p.health.FailingUs >= unreachableAfterUs {
		p.partlyFailingUntilUs = max(p.partlyFailingUntilUs, atUs+partlyFailingUs)
	}
}
