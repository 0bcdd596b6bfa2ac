package shard

import (
	"cmp"
	"container/heap"
	"container/list"
	"slices"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// This file postpones the submissions that need an unreachable or suspect service (unreachable.go, suspicion.go). If such a
// submission began, it would hold keys and prepared branches at its other services until its timeout. Rejecting it would be
// wrong too, because the service may only be restarting. So it waits in the service's line, with no keys and no record:
//
//	                +-- the service is back, and it is the submission's turn --> BEGIN, with the full timeout
//	Submit --> line +-- the timeout has passed --------------------------------> ABORT(id)
//	            ^   +-- the request ends --> NOT_READY --+-- retryGraceUs passes --> forgotten
//	            +------------ the client retries --------+
//
// A submission leaves its line by being passed to Shard.submit again, so it meets every check of a new request. Only a
// pending request can begin a transaction. A postponed submission without a request merely keeps its place and its
// deadline for the retry, and keeps its idempotency key from being reported as unused (MayBeginWithKey).

const (
	// retryGraceUs is how long a submission is remembered after its request has ended. It exceeds the SDKs' backoff.
	retryGraceUs = 3_000_000
	// When a service is back, at most releaseWindow of the submissions that waited for it are undecided at a time.
	// Together they could otherwise fill the healthy databases with prepared branches, while the service is still slow.
	// A transaction stops counting after releasedForUs, so that a wait for a key does not stall the line.
	releaseWindow = 32
	releasedForUs = 1_000_000
	// releaseCheckUs is the interval at which a line that is emptying looks for room in its window.
	releaseCheckUs = 5_000
	// expiryMarginMs is how long before the expiry of its id a submission stops waiting. It covers a client's backoff.
	expiryMarginMs = 2_000
	// waitingRequestBytes is the memory that a node needs to keep a request waiting, mostly for a goroutine's stack.
	waitingRequestBytes = 24 << 10
	// postponedBytes covers a postponed submission and its entries in the indexes, apart from the text of its key.
	postponedBytes = 512
)

// postponements holds a leader's postponed submissions. A submission is removed when its id gets a record, or
// retryGraceUs after its last request has ended.
type postponements struct {
	byID  map[txnid.ID][]*postponed // duplicates of a submission may wait at the same time
	byKey map[ownedKey]int          // the number of submissions with each idempotency key
	// byKeyText is like byKey, but summed over the owners.
	byKeyText map[string]int
	all       flow.Heap[*postponed, postponedOrder]
	bytes     int64 // the estimated memory of the submissions and their requests

	byService map[string]*line
	lines     flow.Heap[*line, lineOrder]
	keys      suspectKeys

	// inheritedUntilUs is until when the retry of a submission that the previous leader had postponed may arrive.
	inheritedUntilUs int64
}

func newPostponements() postponements {
	return postponements{
		byID: map[txnid.ID][]*postponed{}, byKey: map[ownedKey]int{}, byKeyText: map[string]int{}, byService: map[string]*line{},
	}
}

// count adds a submission with the given key to the totals if sign is 1, and subtracts it if sign is -1.
func (p *postponements) count(key ownedKey, sign int) {
	p.bytes += int64(sign * (postponedBytes + len(key.key)))
	if p.byKey[key] += sign; p.byKey[key] == 0 {
		delete(p.byKey, key)
	}
	if p.byKeyText[key.key] += sign; p.byKeyText[key.key] == 0 {
		delete(p.byKeyText, key.key)
	}
}

// ownedKey is an idempotency key, which may be empty, and the identity that uses it.
type ownedKey struct{ owner, key string }

// postponed is a submission that has not begun, because it has waited for a service.
type postponed struct {
	id         txnid.ID
	key        ownedKey
	deadlineUs int64
	extended   bool // the deadline has been moved, to await the result of a test

	// request is the pending request, or nil. While there is one, the submission is in a line.
	request *Submit
	caller  Caller

	line  *line
	place *list.Element

	dueUs int64 // deadlineUs if there is a request, and otherwise when the submission is forgotten
	index int
}

// line has the submissions that wait for one service, in the order of their arrival.
type line struct {
	service  string
	queue    list.List
	requests int   // how many submissions in queue have a request
	bytes    int64 // the estimated memory of those requests
	released []released

	dueUs int64 // when advanceLine is next called
	index int
}

// released is a transaction that counts towards releaseWindow.
type released struct {
	id   txnid.ID
	atUs int64
}

type postponedOrder struct{}

func (postponedOrder) Less(a, b *postponed) bool { return a.dueUs < b.dueUs }
func (postponedOrder) Index(w *postponed) *int   { return &w.index }

type lineOrder struct{}

func (lineOrder) Less(a, b *line) bool { return a.dueUs < b.dueUs }
func (lineOrder) Index(l *line) *int   { return &l.index }

// awaitedService returns a service for which a submission must wait, or "" if there is none. If the submission may test a
// suspect service instead, awaitedService notes that in w.
func (s *Shard) awaitedService(id txnid.ID, w *newWork) string {
	if !w.AwaitsServices {
		return ""
	}
	timedOut := slices.ContainsFunc(s.postponed.byID[id], func(sub *postponed) bool { return sub.deadlineUs <= s.now.MonoUs })
	for _, l := range w.Lanes {
		switch p := s.participants.byService[l.Service]; {
		case l.Action != "":
		case s.isUnreachable(l.Service):
			return l.Service
		case s.isSuspect(p) && !s.admitsTest(l.Service, w, timedOut):
			return l.Service
		}
	}
	return ""
}

// postpone makes a new submission wait for an unreachable service, or aborts it if its deadline has passed.
// The request is w.
func (s *Shard) postpone(ev *Submit, w waiter, service string) {
	all := &s.postponed
	key := ownedKey{s.ownerOf(ev), ev.Idempotency.Key}
	patienceUs := int64(ev.Demand.TimeoutMs-ev.Demand.AllowanceMs) * 1000
	deadlineUs := s.now.MonoUs + patienceUs
	var sub *postponed
	for _, earlier := range all.byID[ev.ID] {
		deadlineUs = min(deadlineUs, earlier.deadlineUs)
		if earlier.request == nil && earlier.key == key {
			sub = earlier
		}
	}
	if s.now.MonoUs >= deadlineUs {
		if sub == nil || sub.extended || !s.awaitsTestResult(s.participants.byService[service]) {
			s.abortPostponed(ev.ID, w, service)
			return
		}
		sub.extended, deadlineUs = true, s.now.MonoUs+min(testResultUs, patienceUs)
	}
	l := s.lineFor(service)
	if sub == nil {
		free := min(s.cfg.MaxOpenTransactions, s.cfg.MaxWaitingRequests) - all.all.Len()
		if free <= 0 || !(flow.Pool{Free: int64(free)}).Allows(int64(l.queue.Len())) {
			s.reject(ev.Token, flow.WaitingSubmissions.RejectFor(flow.User{Service: service}, service, l.queue.Len()))
			return
		}
		sub = &postponed{id: ev.ID, key: key}
		all.byID[ev.ID] = append(all.byID[ev.ID], sub)
		all.count(key, 1)
		heap.Push(&all.all, sub)
	}
	if sub.line != l {
		sub.leaveLine()
		sub.line, sub.place = l, l.queue.PushBack(sub)
	}
	sub.request, sub.caller, sub.deadlineUs = ev, s.caller, deadlineUs
	s.countRequest(sub, 1, deadlineUs)
}

// abortPostponed ends a submission whose service has stayed unreachable. A rejection would need no record, but it would
// not be final: clients retry it, and one that has lost a response could never learn that the transaction has not run.
func (s *Shard) abortPostponed(id txnid.ID, w waiter, service string) {
	c := txn.AbortCmd{ID: id, Reason: reason.Timeout, Service: service}
	c.Message = service + " is unreachable, so the transaction never began"
	p := s.participants.byService[service]
	if why := cmp.Or(p.health.LastError, p.recent.prepareError); why != "" {
		c.Message += ": " + why
	}
	s.unrecorded[id] = origin{}
	s.wait(id, w)
	s.command(txn.AppendAbort(s.openEntry(), c))
}

func (s *Shard) lineFor(service string) *line {
	l := s.postponed.byService[service]
	if l == nil {
		l = &line{service: service, dueUs: s.now.MonoUs}
		s.postponed.byService[service] = l
		heap.Push(&s.postponed.lines, l)
	}
	return l
}

// leaveLine is for a submission without a request.
func (w *postponed) leaveLine() {
	if w.line != nil {
		w.line.queue.Remove(w.place)
		w.line, w.place = nil, nil
	}
}

// countRequest adds a submission's request to the totals if sign is 1, and subtracts it if sign is -1. It also sets the
// submission's timer.
func (s *Shard) countRequest(w *postponed, sign int, dueUs int64) {
	bytes := int64(sign) * (txn.ProposedMemory(len(w.request.Begin), 1) + waitingRequestBytes)
	s.requests.waiting += sign
	s.postponed.bytes += bytes
	w.line.requests += sign
	w.line.bytes += bytes
	w.dueUs = dueUs
	heap.Fix(&s.postponed.all, w.index)
}

// takeRequest removes the request from a submission. The caller must see to the request's response.
func (s *Shard) takeRequest(w *postponed) *Submit {
	ev := w.request
	s.countRequest(w, -1, s.now.MonoUs+retryGraceUs)
	w.request = nil
	return ev
}

// resubmit removes a submission from its line, and handles its request, if it has one, like a new request.
func (s *Shard) resubmit(w *postponed) {
	if w.request == nil {
		w.leaveLine()
		return
	}
	ev := s.takeRequest(w)
	w.leaveLine()
	s.caller = w.caller
	s.submit(ev)
	s.caller = Caller{}
}

// forgetPostponed is for a submission without a request.
func (s *Shard) forgetPostponed(w *postponed) {
	all := &s.postponed
	w.leaveLine()
	heap.Remove(&all.all, w.index)
	all.count(w.key, -1)
	all.byID[w.id] = slices.DeleteFunc(all.byID[w.id], func(other *postponed) bool { return other == w })
	if len(all.byID[w.id]) == 0 {
		delete(all.byID, w.id)
	}
}

// endPostponement is called when an id has a record, for example because a client has rolled the id back. The requests
// that were postponed with that id get their response from the record.
func (s *Shard) endPostponement(id txnid.ID) {
	for _, w := range slices.Clone(s.postponed.byID[id]) {
		s.resubmit(w)
		s.forgetPostponed(w)
	}
}

// cancelPostponed cancels a request if it is postponed, and reports whether it was.
func (s *Shard) cancelPostponed(ev *Cancel) bool {
	for _, w := range s.postponed.byID[ev.ID] {
		if w.request == nil || w.request.Token != ev.Token {
			continue
		}
		s.takeRequest(w)
		// Not OVERLOADED, which would use up an SDK's retry budget before the submission's timeout has passed.
		err := reason.New(reason.NotReady, "retry the same request to keep waiting; assent status shows why the service is unreachable",
			"the transaction has not begun, because it waits for service %q", w.line.service)
		err.Details = map[string]string{"cause": string(flow.CauseServiceDown), "service": w.line.service}
		err.RetryAfterMs = probeUs / 1000
		s.reply(Reply{Token: ev.Token, Err: err})
		return true
	}
	return false
}

// redirectPostponed is called when the leader steps down. The postponed requests have certainly had no effect.
func (s *Shard) redirectPostponed() {
	for _, w := range s.postponed.all.Items {
		if w.request != nil {
			s.reply(Reply{Token: w.request.Token, Err: NotLeader(s.cfg.Shard)})
		}
	}
}

// wakeLine makes the line of a service, if it has one, notice at once that the service may be back.
func (s *Shard) wakeLine(service string) {
	if l := s.postponed.byService[service]; l != nil {
		l.dueUs = s.now.MonoUs
		heap.Fix(&s.postponed.lines, l.index)
	}
}

// advancePostponed handles the timers of postponed submissions and their lines.
func (s *Shard) advancePostponed() {
	all := &s.postponed
	for all.all.Len() > 0 && all.all.Items[0].dueUs <= s.now.MonoUs {
		if w := all.all.Items[0]; w.request == nil {
			s.forgetPostponed(w)
		} else {
			s.endWait(w)
		}
	}
	for all.lines.Len() > 0 && all.lines.Items[0].dueUs <= s.now.MonoUs {
		s.advanceLine(all.lines.Items[0])
	}
}

// endWait ends a submission's wait now. If its service is back, the submission begins before its turn.
func (s *Shard) endWait(w *postponed) {
	if w.request != nil && s.st.Expired(w.id) {
		// An expired id cannot get an ABORT. And after ID_EXPIRED, the client could wait again with a new id.
		if service := w.line.service; s.isUnreachable(service) || s.isSuspect(s.participants.byService[service]) {
			s.reject(s.takeRequest(w).Token, voterDown(service))
		}
	}
	w.deadlineUs = s.now.MonoUs
	s.resubmit(w)
}

// expiresSoon reports whether an id is about to expire, as happens after only txn.WatermarkLagMs in a very busy shard.
// The wait must end before then, because a client whose id has expired cannot be sure that its transaction has not run.
func (s *Shard) expiresSoon(id txnid.ID) bool {
	ms := id.UnixMs() - min(id.UnixMs(), expiryMarginMs)
	return ms+txn.WatermarkLagMs <= s.now.WallMs && s.st.TimestampExpired(id.WithTimestamp(ms))
}

func (l *line) first() *postponed {
	return l.queue.Front().Value.(*postponed) //nolint:forcetypeassert // the list holds nothing else
}

// advanceLine probes a line's service or, if the service is back, lets the next submissions begin. New submissions do
// not join a line whose service is back. Otherwise releaseWindow would limit the service's throughput for good.
func (s *Shard) advanceLine(l *line) {
	for l.queue.Len() > 0 && s.expiresSoon(l.first().id) {
		s.endWait(l.first())
	}
	switch p := s.participants.byService[l.service]; {
	case l.queue.Len() == 0:
		heap.Remove(&s.postponed.lines, l.index)
		delete(s.postponed.byService, l.service)
		return
	case s.isUnreachable(l.service):
		s.probeService(l.service)
		l.dueUs = s.now.MonoUs + probeUs
	case s.isSuspect(p):
		s.probeSuspect(l.service, p)
		if s.isUntested(p) {
			s.resubmit(l.first())
		}
		l.dueUs = s.now.MonoUs + probeUs
	default:
		s.releaseFrom(l)
		l.dueUs = s.now.MonoUs + releaseCheckUs
	}
	heap.Fix(&s.postponed.lines, l.index)
}

// releaseFrom lets submissions begin until releaseWindow is full.
//
// The lookup of an idempotency key usually becomes outdated during the wait. The shard then rejects the request, and the
// driver repeats the lookup and sends the submission again at once. Such a submission keeps its place in the window.
func (s *Shard) releaseFrom(l *line) {
	l.released = slices.DeleteFunc(l.released, func(t released) bool {
		r := s.runs[t.id]
		undecided := s.awaitsResend(t.id) || s.IsProposed(t.id) || r != nil && !r.t.Status.Decided()
		return !undecided || s.now.MonoUs-t.atUs >= releasedForUs
	})
	for l.queue.Len() > 0 && len(l.released) < releaseWindow {
		w := l.first()
		resent := w.request != nil && w.key.key != "" && w.request.Idempotency.AbsentBelow <= s.forgottenKeys.last(w.id)
		s.resubmit(w)
		if resent || s.IsProposed(w.id) {
			l.released = append(l.released, released{w.id, s.now.MonoUs})
		}
	}
}

// awaitsResend reports whether a submission has left its line, and has neither a record nor a place in another line.
func (s *Shard) awaitsResend(id txnid.ID) bool {
	return slices.ContainsFunc(s.postponed.byID[id], func(w *postponed) bool { return w.line == nil })
}

// nextUs returns when advancePostponed next has work, or limitUs if that is earlier.
func (p *postponements) nextUs(limitUs int64) int64 {
	if p.all.Len() > 0 {
		limitUs = min(limitUs, p.all.Items[0].dueUs)
	}
	if p.lines.Len() > 0 {
		limitUs = min(limitUs, p.lines.Items[0].dueUs)
	}
	return limitUs
}

// at returns the number and the estimated memory of the requests that wait for a service.
func (p *postponements) at(service string) (requests int, bytes int64) {
	if l := p.byService[service]; l != nil {
		return l.requests, l.bytes
	}
	return 0, 0
}

// expectPostponed is called by a new leader, which has taken over the given number of open transactions. Its
// predecessor may have postponed submissions, unless no shard can have had a witness.
func (s *Shard) expectPostponed(open int) {
	if open > 0 || s.cfg.Shards > 1 {
		s.postponed.inheritedUntilUs = s.now.MonoUs + retryGraceUs
	}
}

// MayBeginWithKey reports whether a postponed submission may yet begin with an owner's idempotency key. It may have
// been postponed by the previous leader. The time is a parameter, because the time of an idle shard stands still.
func (s *Shard) MayBeginWithKey(owner, key string, nowUs int64) bool {
	waiting := s.postponed.byKey[ownedKey{owner, key}] + s.postponed.byKey[ownedKey{"", key}]
	if owner == "" { // as in txn.State.KeyHolder
		waiting = s.postponed.byKeyText[key]
	}
	return waiting > 0 || nowUs < s.postponed.inheritedUntilUs
}
