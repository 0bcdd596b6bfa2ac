package findings

import (
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// writeOvertaken reports a transaction in which an immediate operation ran before an earlier deferred write of its key.
// The finding is only a notice, because the program may intend that order.
func (s *Snapshot) writeOvertaken(v *wire.Service) []Finding {
	w := &v.Health.Recent.Overtaken
	if w.Transaction == "" {
		return nil
	}
	target := "all of " + v.Name
	if w.Key != "" {
		target = fmt.Sprintf("the key %q", w.Key)
	}
	return []Finding{{
		Kind: WriteOvertaken, Severity: Notice, Subject: v.Name,
		Cause: "A transaction may have missed its own deferred write at " + v.Name,
		Affected: []Affected{{Text: fmt.Sprintf(
			"%s deferred a write to %s. A later operation on that data ran first, and the transaction committed %s ago.",
			w.Transaction, target, s.age(w.Decided))}},
		Outlook: "This shows the latest such transaction, and clears an hour after it.",
		Remedies: []Remedy{
			{
				Case:    "The later operation must see or follow the write",
				Advice:  `Send the write with "when":"now", and defer only the final writes. Check the data that the program has written.`,
				Command: "assent txn get " + w.Transaction, Action: ShowTransaction, Target: w.Transaction,
			},
			{Case: "The two use different data, or their order does not matter", Advice: "Ignore this notice, or give them different keys."},
		},
	}}
}
