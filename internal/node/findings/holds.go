package findings

import "github.com/assent-tx/assent/internal/protocol/wire"

// holdsOverdue reports the services whose agents have not returned expired holds.
func (s *Snapshot) holdsOverdue() (all []Finding) {
	for _, o := range s.listedByServices(func(v *wire.Vitals) []wire.DisabledOperations { return v.OverdueHolds }) {
		all = append(all, Finding{
			Kind: HoldOverdue, Severity: Warning, Subject: o.Service, Said: o.Error,
			Cause:       o.Service + " has expired holds that have not been returned",
			Affected:    []Affected{{Text: "What they hold of " + joinNames(o.Names) + " is not available to others."}},
			NotAffected: "Other holds, and all transactions.",
			Outlook:     "The agent keeps trying, at least every 5 minutes. It drops a hold whose row has been missing for a day.",
			Ways: []Way{
				{
					Case: "The database rejects the return",
					Advice: "The column failure of assent_change.hold (on MySQL, assent_v1_hold) has each cause. " +
						"Correct the row, the schema or the privileges.",
				},
				{
					Case:   "You have renamed the table or column",
					Advice: "In assent_change.hold, replace the old name in the columns target and recipe.",
				},
				{Case: "You have deleted the row on purpose", Advice: "Delete its holds from that table."},
				{Case: "Another service has made them", Advice: "Start its agent, or update their column service if you have renamed it."},
				{Case: "A transaction is using the hold", Advice: "Let it end. If you have discarded it, correct the row and delete the hold."},
			},
		})
	}
	return all
}
