package findings

import (
	"fmt"
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// databaseProblems reports what the verification of services has found. Two nodes may report the same service during
// a change of leader.
func (s *Snapshot) databaseProblems() (all []Finding) {
	byService := map[string]wire.DatabaseProblem{}
	for i := range s.Vitals {
		for _, p := range s.Vitals[i].DatabaseProblems {
			byService[p.Service] = p
		}
	}
	for _, service := range slices.Sorted(maps.Keys(byService)) {
		p := byService[service]
		if len(p.Servers) > 0 {
			all = append(all, serviceSplit(&p))
		}
		if p.Lost > 0 {
			all = append(all, commitsLost(&p))
		} else if p.JointWarning != "" {
			all = append(all, jointUnverified(&p))
		}
	}
	return all
}

func commitsLost(p *wire.DatabaseProblem) Finding {
	lost := count(p.Lost-p.Aborted, "commit")
	if p.Partial {
		lost = "at least " + lost
	}
	f := Finding{
		Kind: CommitsLost, Severity: Critical, Subject: p.Service, Since: p.LostSince,
		Cause: "The database of " + p.Service + " has lost " + lost,
		Affected: []Affected{{Text: "These transactions have committed, but their work at " + p.Service + " is missing. " +
			"Other databases may have lost them too."}},
		NotAffected: "New transactions continue.",
		Outlook:     "Assent cannot repeat the work. The list stays until you resolve it.",
		Remedies:    []Remedy{followRecoveryList},
	}
	if p.Aborted > p.Unknown {
		f.addWrongAborts(p)
	}
	if p.Unknown > 0 {
		f.addUnknownCommits(p)
	}
	if p.JointWarning != "" {
		f.Affected = append(f.Affected, Affected{Text: p.JointWarning})
	}
	return f
}

// addWrongAborts adapts commitsLost. All kinds are one finding, because one request resolves them.
func (f *Finding) addWrongAborts(p *wire.DatabaseProblem) {
	aborted := count(p.Aborted-p.Unknown, "transaction") + " aborted despite a local commit"
	if p.Aborted == p.Lost {
		f.Cause = aborted + " at " + p.Service
		f.Affected = nil
	} else {
		f.Cause += ", and " + aborted
	}
	f.Affected = append(f.Affected, Affected{
		Text: "The aborted transactions have their rows at " + p.Service + ", but their work at the other services is missing. " +
			"An agent may have used a copy of the database.",
	})
}

// addUnknownCommits adapts commitsLost to the marks that a restored backup lacks.
func (f *Finding) addUnknownCommits(p *wire.DatabaseProblem) {
	lacks := "restored backup lacks " + count(p.Unknown, "local commit")
	if p.Unknown == p.Lost {
		f.Cause = "The " + lacks + " of " + p.Service
		f.Affected = nil
	} else {
		f.Cause += ", and the " + lacks
	}
	f.Affected = append(f.Affected, Affected{
		Text: "The transactions that the backup lacks have their rows at " + p.Service + ". " +
			"Those of their messages that the old cluster had not sent are lost. The list neither proves nor excludes that.",
	})
}

func serviceSplit(p *wire.DatabaseProblem) Finding {
	f := Finding{
		Kind: ServiceSplit, Severity: Critical, Subject: p.Service, Since: p.SplitSince,
		Cause:    fmt.Sprintf("The instances of %s write to %d different database servers", p.Service, len(p.Servers)),
		Affected: []Affected{{Text: "Each commit reaches only one of the servers."}},
		Outlook:  "Once one server remains, Assent lists the commits that it lacks.",
		Remedies: []Remedy{{
			Case: "One is a copy or a former primary", Command: "assent service get " + p.Service,
			Advice: "Stop the instances that use the wrong server, or correct their DSN.",
		}},
	}
	for i, instances := range p.Servers {
		f.Affected = append(f.Affected, Affected{Text: fmt.Sprintf("Server %d is used by %s.", i+1, joinNames(instances))})
	}
	return f
}

func (s *Snapshot) verifyFailing(e wire.SweepError) Finding {
	return Finding{
		Kind: SweepFailing, Severity: Warning, Subject: e.Service, Since: e.Since, LastError: e.Error,
		Cause:       "The database of " + e.Service + " could not be verified for " + s.age(e.Since),
		Affected:    []Affected{{Text: "If its server has changed, lost commits are not reported, and old outcome rows are not deleted."}},
		NotAffected: "Transactions do not depend on the verification.", Outlook: "Assent keeps retrying.",
		Remedies: []Remedy{{
			Case: "The verification fails", Command: "assent service verify " + e.Service,
			Advice: "Check that the service is running and that its http.status URL is correct. Then verify it again.",
		}},
	}
}
