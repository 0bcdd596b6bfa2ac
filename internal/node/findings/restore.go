package findings

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func (s *Snapshot) pausedCluster() []Finding {
	if !s.Cluster.Held {
		return nil
	}
	return []Finding{{
		Kind: ClusterHeld, Severity: Critical, Cause: "The cluster is paused after a restore", Outlook: "It stays paused until you release it.",
		Affected: []Affected{
			{Text: "No transaction begins or is decided, no service is called, and no timeout runs."},
			{What: "Messages in the outbox", Text: "are not sent.", Filter: Filter{List: Transactions, State: wire.ListOutbox}},
		},
		NotAffected: "You can read, register services, settle and resolve.",
		Remedies: []Remedy{
			{
				Case:    "The old cluster sent messages after the backup",
				Advice:  "Drop them here, unless their service deduplicates.",
				Command: "assent txn list --state outbox",
				Filter:  Filter{List: Transactions, State: wire.ListOutbox},
			},
			{Case: "The old cluster has stopped", Advice: "Release this cluster.", Command: "assent cluster release", Action: Release},
		},
	}}
}

// What is safe for a transaction after a restore depends on all of its databases, and a finding sees one service. So the findings
// about such transactions give no advice of their own. They all have this remedy, which shows that of recovery.Advise.
var followRecoveryList = Remedy{
	Case: "You have not reconciled them yet", Command: "assent recovery list",
	Advice: "List the transactions, and do what each entry says. The list then prints the command that resolves them. " +
		"Until then, they hold back the clean-up of old records at their services, for up to seven days. " +
		"A branch that is missing from the log holds it back at every service.",
}

// restored reports the transactions that are hazards because of a restore, regardless of how their branches
// ended.
func (s *Snapshot) restored() []Finding {
	list := s.hazardsThat(func(t *wire.Transaction) bool { return t.Restored })
	if len(list) == 0 {
		return nil
	}
	f := Finding{
		Kind: Restored, Severity: Critical, Outlook: "They stay listed until you resolve them.",
		Cause: "The old cluster may have ended " + plural(len(list), "a restored transaction", "restored transactions") + " differently",
		Affected: []Affected{
			transactions(len(list), "was", "were", "undecided in the backup.",
				Filter{List: Transactions, State: wire.ListRestored}).lowerBoundIfMore(s.hazards.NextPageToken),
			{
				Text: "Until you resolve them, aborted ones stay in the state aborting, " +
					"and after-commit actions are held unless a check has confirmed them.",
			},
		},
		Remedies: []Remedy{followRecoveryList, {
			Case: "You have done what every entry says", Advice: "Resolve them. That cannot be undone.", Action: ResolveRestored,
		}},
	}
	f.Affected = append(f.Affected, s.queuedBehindHeld(list)...)
	return []Finding{f}
}

// endedByOldCluster reports the transactions whose commit the restored cluster could not repeat, because their records are cleaned up.
func (s *Snapshot) endedByOldCluster() []Finding {
	list := s.hazardsThat(func(t *wire.Transaction) bool {
		return !t.Restored && slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return b.EndedByOldCluster() })
	})
	if len(list) == 0 {
		return nil
	}
	return []Finding{{
		Kind: Hazard, Severity: Notice,
		Cause: "The old cluster had already ended " + plural(len(list), "a transaction", "transactions") + " that the backup has as committing",
		Affected: []Affected{transactions(len(list), "keeps its payload,", "keep their payloads,",
			"in case the old cluster reported a hazard.",
			Filter{List: Transactions, State: wire.ListHazard}).lowerBoundIfMore(s.hazards.NextPageToken)},
		NotAffected: "The services' watermarks show that no database has lost them since.",
		Outlook:     "They stay listed until you resolve them.",
		Remedies:    []Remedy{followRecoveryList},
	}}
}

func (s *Snapshot) hazardsThat(match func(*wire.Transaction) bool) (list []*wire.Transaction) {
	for i := range s.hazards.Transactions {
		if t := &s.hazards.Transactions[i]; match(t) {
			list = append(list, t)
		}
	}
	return list
}
