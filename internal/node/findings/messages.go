package findings

import (
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	messageFailureAge = 15 * time.Second // a message that has failed for this long has been retried several times
	longJobAge        = 5 * time.Minute  // until then, a 202 probably means that the service is still working

	outboxWarningPercent = 50
)

// messagesFailing reports after-commit actions that keep failing, whether or not others succeed.
func (s *Snapshot) messagesFailing(v *wire.Service) []Finding {
	h, name := &v.Health, v.Name
	failing := s.At.Sub(h.MessagesFailingSince)
	if h.FailingMessages == 0 || failing < messageFailureAge {
		return nil
	}
	f := Finding{
		Kind: MessageFailing, Severity: Warning, Subject: name, Since: h.MessagesFailingSince, LastError: h.MessageError,
		Cause:       count(h.FailingMessages, "message") + " to " + name + plural(h.FailingMessages, " keeps", " keep") + " failing",
		Affected:    append([]Affected{failingMessages(v)}, queuedMessages(v)...),
		NotAffected: "Their transactions are committed and hold no locks.",
		Outlook:     "Assent retries each one until it succeeds or you drop it.",
	}
	cause := wire.CauseOf(h.MessageCause, h.MessageError)
	if cause == failure.RecordExpired {
		f.Cause += ": it no longer knows whether it had " + plural(h.FailingMessages, "it", "them") + " before a restore"
		f.Outlook = "Retrying does not help."
		f.Remedies = []Remedy{
			{
				Case:    "A duplicate does less harm than a loss",
				Advice:  "Publish them all. This needs a Kafka agent.",
				Command: "assent service expired " + name + " --publish --reason TEXT",
				Filter:  Filter{List: Transactions, Service: name, State: wire.ListFailing},
			},
			{
				Case:    "They were delivered",
				Advice:  "Drop them all." + freesQueue(v),
				Command: "assent service expired " + name + " --drop --reason TEXT",
				Filter:  Filter{List: Transactions, Service: name, State: wire.ListFailing},
			},
		}
		return []Finding{f}
	}
	if cause == failure.InProgress {
		f.Cause = name + " is still responding with 202 to " + count(h.FailingMessages, "message")
		if failing < longJobAge {
			f.Severity = Notice
		}
	}
	f.Remedies = append(remediesFor(v, cause, h.MessageError),
		Remedy{
			Case:    "The service can be fixed",
			Advice:  "Fix it, then retry the message.",
			Command: "assent txn list --service " + name + " --state failing",
			Action:  ShowMessages,
			Target:  name,
		},
		Remedy{
			Case:    "It can never succeed",
			Advice:  "Drop the message." + freesQueue(v),
			Command: "assent txn settle ID BRANCH undone --reason TEXT",
			Action:  Settle,
			Target:  name,
		},
	)
	return []Finding{f}
}

// outboxFilling reports an outbox that is half full, while there is still time to act.
func outboxFilling(v *wire.Service) []Finding {
	h, name := &v.Health, v.Name
	if h.OutboxPercent < outboxWarningPercent {
		return nil
	}
	return []Finding{{
		Kind: OutboxFilling, Severity: Warning, Subject: name,
		Cause: fmt.Sprintf("The outbox of %s is %d%% full", name, min(h.OutboxPercent, 100)),
		Affected: []Affected{
			{
				What:   count(h.Outbox, "message"),
				Text:   plural(h.Outbox, "is", "are") + " waiting.",
				Filter: Filter{List: Transactions, Service: name, State: wire.ListOutbox},
			},
		},
		NotAffected: "Transactions without a message to " + name + " continue.",
		Outlook:     "When it is full, transactions that add to it are rejected with OUTBOX_FULL.",
		Remedies: []Remedy{
			{
				Case:    "Messages are not being delivered",
				Advice:  "See why the oldest ones wait.",
				Command: "assent txn list --service " + name + " --state outbox --oldest-first",
				Filter:  Filter{List: Transactions, Service: name, State: wire.ListOutbox},
			},
			{Case: "It needs more room", Advice: "Raise --max-outbox-actions and --max-outbox-bytes, restarting one node at a time."},
		},
	}}
}

func failingMessages(v *wire.Service) Affected {
	n := v.Health.FailingMessages
	return Affected{
		What:   count(n, "message"),
		Text:   plural(n, "has", "have") + " not been delivered.",
		Filter: Filter{List: Transactions, Service: v.Name, State: wire.ListFailing},
	}
}

// queuedMessages returns the consequence for messages that wait for earlier ones, if the service has any. The
// count covers all of the service's order keys, so it may include messages behind one that is merely in flight.
func queuedMessages(v *wire.Service) []Affected {
	n := v.Health.QueuedMessages
	if n == 0 {
		return nil
	}
	return []Affected{{
		What:   count(n, "message") + " to " + v.Name,
		Text:   plural(n, "is queued behind an earlier one", "are queued behind earlier ones") + " with the same order key.",
		Filter: Filter{List: Transactions, Service: v.Name, State: wire.ListOutbox},
	}}
}

// freesQueue returns a sentence to append to the advice to drop a message, if other messages may wait for it.
func freesQueue(v *wire.Service) string {
	if v.Health.QueuedMessages == 0 {
		return ""
	}
	return " Dropping a message frees those that are queued behind it."
}

// queuedBehindOnePhase returns the queued messages of the other services at which a failing service's undecided
// one-phase transactions hold a place in an order queue.
func (s *Snapshot) queuedBehindOnePhase(failing string, undecided []wire.Transaction) (all []Affected) {
	if len(undecided) == 0 { // true for all but the sampled services, so a wide outage does not take quadratic time
		return nil
	}
	for i := range s.Services {
		v := &s.Services[i]
		ordered := func(b wire.Branch) bool { return b.Service == v.Name && b.Order != "" }
		blocks := func(t wire.Transaction) bool { return t.OnePhase && slices.ContainsFunc(t.Branches, ordered) }
		if v.Name != failing && v.Health.QueuedMessages > 0 && slices.ContainsFunc(undecided, blocks) {
			all = append(all, queuedMessages(v)...)
		}
	}
	return all
}

// brokerUnconfirmed reports a service whose messages may reach another broker than its own.
func brokerUnconfirmed(v *wire.Service) []Finding {
	if !v.BrokerUnconfirmed {
		return nil
	}
	return []Finding{{
		Kind: BrokerUnconfirmed, Severity: Warning, Subject: v.Name,
		Cause:    "An agent of " + v.Name + " has not registered with its broker, " + v.Broker,
		Affected: []Affected{{Text: "Messages may go to another broker."}},
		Outlook:  "This clears when every registered agent names that broker.",
		Remedies: []Remedy{
			{Case: "The broker was just accepted", Advice: "Start its agent. If the name is wrong, the agent prints the command that corrects it."},
			{
				Case:    "An agent is older, or may not read its broker's id",
				Advice:  "Upgrade it, or grant the permission that its log names.",
				Command: "assent service get " + v.Name,
			},
		},
	}}
}
