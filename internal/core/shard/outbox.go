package shard

import (
	"container/list"
	"slices"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/fault/mutant"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// The outbox holds messages: actions that follow a commit. Their transactions have ended, so no
// client waits for them, and they are retried until they succeed or an operator drops them.
// outbox_queue.go decides when each is sent.
//
//	ended --> delay --> do --> ACTED
//	                     \--> backoff <--> do --> ACTED

// outbox is the leader's volatile state for messages.
type outbox struct {
	// messages has an entry from when a message is queued or its settlement is proposed until its end is
	// applied. A message that a hazard holds back, or that waits for another, need not have one.
	messages map[ref]*pending
	queues   map[string][]*sendQueue // by service; at most one queue for each queueName
	// due has exactly the queues whose atUs is set, earliest first.
	due flow.Heap[*sendQueue, byWakeTime]
	// failing has, by service, the messages that have failed, in order of their first failure. No list is
	// empty.
	failing map[string]*list.List
}

func newOutbox() outbox {
	return outbox{messages: map[ref]*pending{}, queues: map[string][]*sendQueue{}, failing: map[string]*list.List{}}
}

// queueMessages queues those messages of an ended transaction that wait for nothing but their delay. It skips
// messages that the outbox already has, so it is safe to call repeatedly.
func (s *Shard) queueMessages(t *txn.Txn) {
	if !t.Status.Ended() || !t.Posted() || t.MessagesHeld() || s.st.Paused() {
		return
	}
	for i := range t.Branches {
		b := &t.Branches[i]
		at := ref{t.ID, i}
		if b.Fate != txn.FatePosted || s.outbox.messages[at] != nil || !s.hasTurn(t, b) || t.WaitsForPosted(i) {
			continue
		}
		m := &pending{ref: at, Retry: flow.Retry{DueUs: s.now.MonoUs + s.delayUs(t, i), Txn: t.ID, Branch: i}}
		s.outbox.messages[at] = m
		q := s.outbox.enqueue(m, queueName{b.Service, b.Act.Name, firstAttempts})
		if q.size() == 1 { // the queue is new; starting small would split every burst into several batches
			q.window = max(q.window, s.participant(b.Service).window)
		}
		s.deliver(q)
	}
}

// delayUs returns the remaining delay of a message.
func (s *Shard) delayUs(t *txn.Txn, i int) int64 {
	delayMs := t.Branches[i].Act.DelayMs
	return int64(delayMs-min(delayMs, s.st.CommittedMs(t, s.now.WallMs))) * 1000
}

// callMessage takes a message from its queue and calls its action, unless the message has ended or a hazard
// holds it back.
func (s *Shard) callMessage(m *pending, overtakes bool) {
	q := m.queue
	q.messages.Remove(m)
	t := s.st.Get(m.id)
	if t == nil || t.Branches[m.branch].Fate != txn.FatePosted || t.MessagesHeld() {
		s.outbox.forget(m, q.service) // resolving the hazard posts it again
		return
	}
	if overtakes {
		q.overtaking++
	} else {
		q.calls++
	}
	b := &t.Branches[m.branch]
	s.thisTerm.lastAttempt++
	m.attempt = s.thisTerm.lastAttempt
	m.calling = true
	m.overtakes = overtakes
	m.attempts++
	s.out.Calls = append(s.out.Calls, Call{
		Phase: PhaseDo, Service: b.Service, Generation: b.Generation, ID: t.ID, Branch: uint32(m.branch), Attempt: m.attempt, Term: s.term,
		Token: s.st.FencingToken(t, m.branch), Forgotten: s.st.ForgottenActions(b.Service),
		TraceParent: t.TraceParent, Operations: b.Ops, Action: b.Act.Name,
		AfterCommit: true, Failures: m.Failures, Timeouts: m.timeouts,
		OriginalToken: t.OriginalToken(m.branch), CommittedIn: t.CommittedIn, Republish: m.republish,
	})
}

func (o *outbox) forget(m *pending, service string) {
	delete(o.messages, m.ref)
	if m.failing == nil {
		return
	}
	o.failing[service].Remove(m.failing)
	if o.failing[service].Len() == 0 {
		delete(o.failing, service)
	}
}

// delivery handles the response to a message. A message cannot be refused, so a refusal counts as a failure.
func (s *Shard) delivery(ev *CallDone) {
	m := s.outbox.messages[ref{ev.ID, int(ev.Branch)}]
	if m == nil || !m.calling || m.attempt != ev.Attempt || ev.Term != s.term {
		return
	}
	q := m.leave()
	succeeded := ev.Answer == Executed || mutant.On("posted-may-refuse") && ev.Answer == Refused
	s.adapt(q, m, ev, succeeded)
	p := s.participant(q.service)
	if q.kind == firstAttempts {
		p.window = q.window
	}
	if !succeeded {
		s.deliver(s.retryMessage(m, q, ev))
		s.deliver(q)
		return
	}
	p.health.Responded(s.now.MonoUs)
	p.validations.Responded(s.now.MonoUs)
	s.command(txn.AppendActed(s.openEntry(), &txn.Acted{ID: ev.ID, Branch: ev.Branch}))
	s.deliver(q)
	if again := s.outbox.queue(queueName{q.service, q.action, retries}); again != nil && again.connecting.Failing() {
		again.connecting = flow.Health{}
		again.pausedUs = 0
		again.window = minWindow
		s.deliver(again)
	}
}

// retryMessage requeues a message whose call from q has failed, and returns its new queue.
func (s *Shard) retryMessage(m *pending, q *sendQueue, ev *CallDone) *sendQueue {
	m.lastError = ev.Reason
	if ev.Answer != Indefinite {
		m.lastError = ev.Reason + " (a message cannot be refused, so it is retried)"
	}
	m.notBeforeUs = s.notBeforeUs(ev)
	m.DueUs = max(s.now.MonoUs+s.messageBackoff(int(m.Failures), m), m.notBeforeUs)
	m.Failures++
	if m.failing == nil {
		if s.outbox.failing[q.service] == nil {
			s.outbox.failing[q.service] = list.New()
		}
		m.failingUs = max(s.now.MonoUs, 1)
		m.failing = s.outbox.failing[q.service].PushBack(m)
	}
	s.participant(q.service).health.Failed(s.now.MonoUs, m.lastError)
	s.notice(Notice{Kind: NoticeRetry, ID: ev.ID, Service: q.service, Phase: PhaseDo, Text: m.lastError, N: int(m.Failures)})
	kind := retries
	if ev.TimedOut {
		kind = retriesAfterTimeout
		m.timeouts++
	}
	return s.outbox.enqueue(m, queueName{q.service, q.action, kind})
}

// delivered handles the record that a message was delivered or dropped.
func (s *Shard) delivered(e *txn.Effect) {
	b := &e.Txn.Branches[e.Branch]
	n := Notice{Kind: NoticeDelivered, ID: e.ID, Service: b.Service, Text: b.Fate.String()}
	if m := s.outbox.messages[ref{e.ID, int(e.Branch)}]; m != nil {
		n.N = int(m.attempts)
		s.withdraw(m)
		s.outbox.forget(m, b.Service)
	}
	s.notice(n)
	s.leaveQueue(e.Txn, b)
	s.queueMessages(e.Txn)
	s.checkDrains()
	s.forget(false)
}

// withdraw ensures that a message is not sent again. The response to a call in flight is ignored.
func (s *Shard) withdraw(m *pending) {
	if m.calling {
		s.out.Withdrawn = append(s.out.Withdrawn, Withdrawal{ID: m.id, Branch: uint32(m.branch)})
	}
	if m.queue != nil {
		s.deliver(m.leave())
	}
}

// viewMessages adds the volatile state of a transaction's messages to v.
func (s *Shard) viewMessages(v *View) {
	for i := range v.Branches {
		m := s.outbox.messages[ref{v.Txn.ID, i}]
		if m == nil {
			rec := &v.Txn.Branches[i]
			v.Branches[i].Queued = rec.Fate == txn.FatePosted && (!s.hasTurn(&v.Txn, rec) || v.Txn.QueuedBehindOwn(i))
			continue
		}
		b := &v.Branches[i]
		b.Attempts = m.attempts
		b.LastError = m.lastError
		b.Calling = m.calling
		b.FailingMs = s.wallMs(m.failingUs)
		if !m.calling && m.queue != nil {
			b.RetryMs = s.wallMs(max(m.DueUs, m.queue.pausedUs))
		}
	}
}

// addFailingMessages adds a summary of the service's failing messages to h.
func (s *Shard) addFailingMessages(h *Health, service string) {
	if failing := s.outbox.failing[service]; failing != nil {
		first := failing.Front().Value.(*pending) //nolint:forcetypeassert // the list holds nothing else
		h.FailingMessages = failing.Len()
		h.MessagesFailingMs = s.wallMs(first.failingUs)
		h.MessageError = first.lastError
	}
}

// settleMessage handles an operator's settlement of a message whose transaction has ended.
func (s *Shard) settleMessage(ev *Settle, t *txn.Txn) {
	at := ref{ev.ID, int(ev.Branch)}
	switch {
	case !ev.Force && !s.stalled(t, at):
		s.reply(Reply{Token: ev.Token, Err: stillResponsive(t.Branches[ev.Branch].Service), View: s.view(t, false)})
	case ev.DryRun:
		s.respond(ev.Token, s.view(t, false))
	default:
		s.cancelMessage(at)
		s.wait(ev.ID, waiter{token: ev.Token, kind: waitSettle, settles: ev})
		c := txn.SettleCmd{ID: ev.ID, Branch: ev.Branch, Committed: ev.Committed, Reason: ev.Reason}
		s.command(txn.AppendSettle(s.audited(ev.audit(t)), c))
	}
}

// cancelMessage keeps a message from being sent between the proposal of its settlement and its application.
func (s *Shard) cancelMessage(at ref) {
	if s.outbox.messages[at] == nil {
		s.outbox.messages[at] = &pending{ref: at} // a placeholder, so that post skips the message
	}
	s.withdraw(s.outbox.messages[at])
}

// stalled reports whether a message is not about to be delivered, so that an operator may end it without
// force. That is the case if it is held, is delayed or waits for another message, or if it or its action is
// failing.
func (s *Shard) stalled(t *txn.Txn, at ref) bool {
	if s.st.Paused() || t.MessagesHeld() {
		return true
	}
	b := &t.Branches[at.branch]
	if t.WaitsForPosted(at.branch) || !s.hasTurn(t, b) || s.delayUs(t, at.branch) > 0 {
		return true
	}
	if m := s.outbox.messages[at]; m != nil && m.Failures > 0 {
		return true
	}
	return slices.ContainsFunc(s.outbox.queues[b.Service], func(q *sendQueue) bool { return q.action == b.Act.Name && q.paced })
}

// wakeMessages ends the backoff of a service's queues, and of one message in each retry queue, because the
// service is reported to be back. It still honors Retry-After.
func (s *Shard) wakeMessages(service string) {
	for _, q := range slices.Clone(s.outbox.queues[service]) { // deliver removes empty queues from the slice
		q.pausedUs = 0
		if m, ok := q.messages.Upcoming(); ok && q.kind != firstAttempts {
			q.messages.Remove(m)
			m.DueUs = max(min(m.DueUs, s.now.MonoUs), m.notBeforeUs)
			q.messages.Add(m)
		}
		s.deliver(q)
	}
}

// fullOutbox returns an error if a command has messages for a service whose outbox is full. Other commands
// are not affected. An empty outbox accepts any command, because waiting would not make more room.
func (s *Shard) fullOutbox(command []byte) *reason.Error {
	if s.st.Mail() == 0 {
		return nil // avoid decoding the command
	}
	for _, m := range txn.CommandMail(command) {
		actions, bytes := s.st.MailAt(m.Service)
		if mutant.On("one-outbox-for-all") {
			actions = s.st.Mail()
		}
		if actions == 0 || actions+m.Actions <= s.cfg.MaxOutboxActions && bytes+m.Bytes <= s.cfg.MaxOutboxBytes {
			continue
		}
		return s.unlessDown(m.Service, flow.Outbox.RejectFor(flow.User{Service: m.Service}, actions, bytes, m.Service))
	}
	return nil
}
