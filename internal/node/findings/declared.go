package findings

import (
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/problem"
)

// operationsExposed reports the declared changes that their database does not fully protect.
func (s *Snapshot) operationsExposed() (all []Finding) {
	for _, e := range s.problems(problem.ExposedOperations) {
		all = append(all, Finding{
			Kind: OperationExposed, Severity: Notice, Subject: e.Service, LastError: e.Error,
			Cause:    fmt.Sprintf("%s has %s that its database does not fully protect", e.Service, count(e.Count, "operation")),
			Affected: []Affected{{Text: "Transactions that use " + joinNames(e.Names) + " work, but run the risk that the agent describes."}},
			Outlook:  "The agent notices a correction without a restart.",
			Remedies: []Remedy{wakeRemedy(e.Service, "You have followed the agent's advice", "Check the service again.")},
		})
	}
	return all
}

// rowsDisturbed reports the transactions whose rows another writer changed before they ended, or whose free stopped short.
// An agent lists the expiries that stopped short as one more entry.
func (s *Snapshot) rowsDisturbed() (all []Finding) {
	for _, i := range s.problems(problem.Incidents) {
		all = append(all, Finding{
			Kind: RowDisturbed, Severity: Warning, Subject: i.Service, LastError: i.Error,
			Cause:       fmt.Sprintf("%s has found an unexpected value in a row", i.Service),
			Affected:    []Affected{{Text: "The data may not match the outcome of " + joinNames(i.Names) + "."}},
			NotAffected: "Other transactions. These have ended, and hold no keys.",
			Outlook:     "The agent reports each incident until you delete it.",
			Remedies: []Remedy{
				{
					Case: "A row is still wrong",
					Advice: "The table assent_change.incident (on MySQL, assent_v1_incident) names each row. " +
						"Correct the row, and then delete its incident.",
				},
				{
					Case: "It keeps happening",
					Advice: "Find the program that saves whole rows. If it locks optimistically, add version to the declared change. " +
						"In Django, call protect_counters. If a free stopped short, give each cancellation an idempotency key.",
				},
			},
		})
	}
	return all
}
