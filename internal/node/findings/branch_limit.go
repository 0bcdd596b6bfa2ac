package findings

import (
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// branchLimits reports the services whose limit on open branches stalls transactions.
func (s *Snapshot) branchLimits() (all []Finding) {
	for i := range s.Services {
		if v := &s.Services[i]; v.Health.BranchLimit.Stalls() && !s.Cluster.Held {
			all = append(all, s.branchLimit(v))
		}
	}
	return all
}

func (s *Snapshot) branchLimit(v *wire.Service) Finding {
	limit, name := &v.Health.BranchLimit, v.Name
	f := Finding{
		Kind: BranchLimit, Severity: Warning, Subject: name, Since: limit.StalledSince(),
		Cause:       name + " keeps reaching its limit of open branches",
		NotAffected: "The service is running, and still prepares and commits. No decision is lost.",
		Outlook:     "Transactions wait until an open branch ends, or until their timeout.",
		Remedies: []Remedy{
			{
				Case: "Many interactive transactions run at once",
				Advice: "Restart its agent without --max-open-branches, and with --max-connections at twice their number. " +
					"The database must accept that many connections. In a Go participant, raise Config.MaxOpenBranches and the pool's size.",
			},
			{
				Case: "Its agent uses MySQL or a pooler, or has --max-open-branches",
				Advice: "Restart the agent with --allow-spare-branches and without --max-open-branches, so that the oldest transaction " +
					"gets a branch. That needs --max-connections above 8, and as many sessions at a pooler.",
			},
			{
				Case:    "One transaction has been open much longer than the others",
				Advice:  "It keeps the others from the spare connections. Find it at the end of this list, and run assent txn rollback ID.",
				Command: "assent txn list --service " + name + " --state active",
				Filter:  Filter{List: Transactions, Service: name, State: wire.ListActive},
			},
			{Case: "Transactions use services in different orders", Advice: "Have all clients use them in the same order."},
		},
	}
	if !f.Since.IsZero() {
		f.Cause = name + " has been at its limit of open branches for " + s.age(f.Since)
		f.Affected = []Affected{{Text: "Interactive transactions that need a new branch there are stalled. They may be waiting for each other."}}
	}
	if limit.ManyGaveUp() {
		f.Affected = append(f.Affected, Affected{Text: fmt.Sprintf(
			"In the last minute, at least %d transactions timed out or were rolled back while they waited for a branch.", limit.GaveUp)})
		f.Outlook += " This clears a minute after they stop giving up."
	}
	return f
}
