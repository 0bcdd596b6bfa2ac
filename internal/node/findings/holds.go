package findings

import "github.com/assent-tx/assent/internal/protocol/problem"

// holdsOverdue reports the services whose agents have not returned expired holds.
func (s *Snapshot) holdsOverdue() (all []Finding) {
	for _, o := range s.problems(problem.OverdueHolds) {
		all = append(all, Finding{
			Kind: HoldOverdue, Severity: Warning, Subject: o.Service, LastError: o.Error,
			Cause:       o.Service + " has holds that have not been returned in time, or cannot be",
			Affected:    []Affected{{Text: "What they hold of " + joinNames(o.Names) + " is not available to others."}},
			NotAffected: "Other holds, and all transactions.",
			Outlook:     "The agent keeps trying, at least every 5 minutes.",
			Remedies: []Remedy{
				{
					Case: "The database rejects the return",
					Advice: "The column failure of assent_change.hold (on MySQL, assent_v1_hold) has each cause. " +
						"Correct the row, the schema or the privileges.",
				},
				{
					Case:   "A migration has stranded them",
					Advice: "List the new names under renamed in the operations file. If the column is gone, delete its holds.",
				},
				{Case: "Another service has made them", Advice: "Start its agent, or update their column service if you have renamed it."},
				{Case: "A transaction is using the hold", Advice: "Let it end. If you have discarded it, correct the row and delete the hold."},
			},
		})
	}
	return all
}

// holdsRowless reports expired holds whose rows are missing. That is only a notice, because staff delete products that are in carts.
func (s *Snapshot) holdsRowless() (all []Finding) {
	for _, r := range s.problems(problem.RowlessHolds) {
		all = append(all, Finding{
			Kind: HoldRowMissing, Severity: Notice, Subject: r.Service, LastError: r.Error,
			Cause:       r.Service + " has expired holds whose rows are missing",
			Affected:    []Affected{{Text: "Some holds of " + joinNames(r.Names) + " have no row to return to."}},
			NotAffected: "Other holds, and all transactions.",
			Outlook:     "The agent returns a hold if its row reappears within a day, and otherwise drops the hold.",
			Remedies: []Remedy{
				{Case: "You have deleted the row on purpose", Advice: "Do nothing, or delete its holds if a new row will get its key."},
				{Case: "The row was deleted by mistake", Advice: "Restore the row within a day."},
				{
					Case:   "The row's key has changed, as when a SKU is corrected",
					Advice: "What they hold stays taken. Within a day, set row_key to the new key in assent_change.hold (on MySQL, assent_v1_hold).",
				},
			},
		})
	}
	return all
}
