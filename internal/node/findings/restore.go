package findings

import "github.com/assent-tx/assent/internal/protocol/wire"

func (s *Snapshot) pausedCluster() []Finding {
	if !s.Cluster.Held {
		return nil
	}
	return []Finding{{
		Kind: ClusterHeld, Severity: Critical, Cause: "The cluster is paused after a restore", Outlook: "It stays paused until you release it.",
		Affected: []Affected{
			{Text: "No transaction begins or is decided, no service is called, and no timeout runs."},
			{What: "Messages in the outbox", Text: "are not sent.", Filter: Filter{List: Transactions, State: "outbox"}},
		},
		NotAffected: "You can read, register services, settle and resolve.",
		Ways: []Way{
			{
				Case:    "The old cluster sent messages after the backup",
				Advice:  "Drop them here, unless their service deduplicates.",
				Command: "assent txn list --state outbox",
			},
			{Case: "The old cluster has stopped", Advice: "Release this cluster.", Command: "assent cluster release", Action: Release},
		},
	}}
}

// restored reports the transactions that are hazards because of a restore, regardless of how their branches
// ended.
func (s *Snapshot) restored() []Finding {
	var list []*wire.Transaction
	for i := range s.hazards.Transactions {
		if t := &s.hazards.Transactions[i]; t.Restored {
			list = append(list, t)
		}
	}
	if len(list) == 0 {
		return nil
	}
	f := Finding{
		Kind: Restored, Severity: Critical, Outlook: "They stay listed until you resolve them.",
		Cause: "The old cluster may have ended " + plural(len(list), "a restored transaction", "restored transactions") + " differently",
		Affected: []Affected{
			transactions(len(list), "was", "were", "undecided in the backup.",
				Filter{List: Transactions, State: "restored"}).lowerBoundIfMore(s.hazards.NextPageToken),
			{
				Text: "Until you resolve them, aborted ones stay in the state aborting, " +
					"and after-commit actions are held unless a check has confirmed them.",
			},
		},
		Ways: []Way{{
			Case: "The services have not been compared",
			Advice: "End any orphans first. Look up each transaction in the databases' assent_outcome tables, " +
				"and each action's Idempotency-Keys, ID/BRANCH/do and ID/BRANCH/undo, at its provider. " +
				"Complete or revert what was only partly done, then resolve.",
			Command: "assent txn list --state restored", Action: ResolveRestored,
		}},
	}
	return []Finding{f}
}
