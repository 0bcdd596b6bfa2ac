package findings

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// localCommitsOff reports the agents that cannot check local commits, although their database has had some.
func (s *Snapshot) localCommitsOff() (all []Finding) {
	for _, off := range s.problems(problem.LocalCommitsOff) {
		f := Finding{
			Kind: LocalCommitsOff, Severity: Warning, Subject: off.Service, LastError: off.Error, Outlook: needsOperator,
			Cause: "Local commits are off at " + count(off.Count, "instance") + " of " + off.Service + ", whose database has had some",
			Affected: []Affected{{
				Text: "Transactions with decided_by depend on the instances other than " + joinNames(off.Names) + ". Do not restart those.",
			}},
			NotAffected: "Transactions that " + off.Service + " does not decide.",
			Remedies: []Remedy{
				{Case: "The application uses decided_by", Advice: "Do what the error says, and then restart the agent."},
				{
					Case:   "It has stopped using decided_by",
					Advice: "Let its transactions end. Then restart each agent with --no-local-commits, or no-local-commits: true inside a node.",
				},
			},
		}
		at := slices.IndexFunc(s.Services, func(v wire.Service) bool { return v.Name == off.Service })
		if at >= 0 && off.Count >= len(workingInstances(&s.Services[at])) {
			f.Severity, f.Cause = Critical, "Local commits are off at "+off.Service+", whose database has had some"
			f.Affected = []Affected{{Text: "Transactions that name it in decided_by are rejected, or cannot be decided."}}
		}
		all = append(all, f)
	}
	return all
}
