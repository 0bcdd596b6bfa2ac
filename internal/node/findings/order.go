package findings

import (
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	orderLagAge     = 30 * time.Second // a transaction that has waited this long behind others is not part of a mere burst
	orderBlockedAge = 15 * time.Second // a key whose head has not changed for this long is blocked rather than slow
)

// orderKeyLagging reports the order key of a service whose messages have waited the longest.
func (s *Snapshot) orderKeyLagging(v *wire.Service) []Finding {
	lag := &v.Health.OrderLag
	if lag.Key == "" || s.At.Sub(lag.Since) < orderLagAge {
		return nil
	}
	f := Finding{
		Kind: OrderKeyLagging, Severity: Warning, Subject: v.Name, Since: lag.Since,
		Affected: []Affected{{
			What:   count(lag.Behind, "transaction"),
			Text:   plural(lag.Behind, "has a message that waits", "have messages that wait") + " for earlier ones with that key.",
			Filter: Filter{List: Transactions, Service: v.Name, State: wire.ListOutbox},
		}},
		NotAffected: "A message waits only for those that share an order key with it.",
	}
	if s.At.Sub(lag.Moved) >= orderBlockedAge {
		f.Cause = fmt.Sprintf("The order key %q of %s is blocked by transaction %s", lag.Key, v.Name, lag.Head)
		f.Outlook = "The key continues once that transaction's message is delivered or dropped, or the transaction aborts. " +
			"If the outbox runs short of room first, new messages with this key are rejected."
		if others := lag.BlockedKeys - 1; others > 0 {
			f.Outlook += " Many blocked keys together can fill the outbox for every key."
			f.Affected = append(f.Affected, Affected{
				What: count(others, "other order key"),
				Text: plural(others, "is", "are") + " blocked too. An operation with several keys spreads a block to all of them, " +
					"so give each key an operation of its own.",
				Filter: f.Affected[0].Filter,
			})
		}
		f.Remedies = blockedKeyRemedies(v)
		return []Finding{f}
	}
	f.Cause = fmt.Sprintf("The order key %q of %s lags", lag.Key, v.Name)
	f.Outlook = "It catches up once its messages are delivered faster than they are committed."
	f.Remedies = laggingKeyRemedies(v)
	return []Finding{f}
}

// blockedKeyRemedies cannot know the state of the head, whose home may be another shard. But unless one of the service's
// messages is failing, the head has none to drop: it is undecided, or its message waits for something else.
func blockedKeyRemedies(v *wire.Service) []Remedy {
	head := v.Health.OrderLag.Head
	remedies := []Remedy{{
		Case:    "That transaction is undecided, or its message can be delivered",
		Advice:  "See what it waits for, and fix that.",
		Command: "assent txn get " + head,
		Action:  ShowTransaction, Target: head,
	}}
	if v.Health.FailingMessages == 0 {
		return remedies
	}
	return append(remedies, Remedy{
		Case:    "It has committed, and its message can never succeed",
		Advice:  "Drop the message, which frees the key.",
		Command: "assent txn settle " + head + " BRANCH undone --reason TEXT",
		Action:  ShowTransaction, Target: head,
	})
}

func laggingKeyRemedies(v *wire.Service) []Remedy {
	finer := Remedy{Case: "Only some of its messages need an order", Advice: "Use a finer key, such as one for each order or customer."}
	if !slices.ContainsFunc(v.Actions, func(a wire.Action) bool { return a.OrderBy == wire.OrderByKafkaKey }) {
		return []Remedy{finer, {Case: "Their order does not matter", Advice: `Omit "order".`}}
	}
	return []Remedy{
		{
			Case:   "Its operations have records with several keys",
			Advice: "Those are delivered one at a time. Give each key an operation of its own.",
		},
		finer,
		{Case: "Their order does not matter", Advice: `Add "unordered":true to the payload, and omit "order".`},
	}
}
