package findings

import (
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// operationsFiles reports what agents say about their operations files.
func (s *Snapshot) operationsFiles() (all []Finding) {
	for _, u := range s.problems(problem.UnusableFile) {
		all = append(all, Finding{
			Kind: FileUnusable, Severity: Warning, Subject: u.Service, LastError: u.Error, Outlook: needsOperator,
			Cause:       fmt.Sprintf("%s of %s cannot load the operations file", count(u.Count, "instance"), u.Service),
			Affected:    []Affected{{Text: joinNames(u.Names) + " may fail to restart, and so may a node that runs such an agent."}},
			NotAffected: "Transactions use the file's previous contents.",
			Remedies: []Remedy{
				showInstancesRemedy(u.Service, "The file has a mistake", "Correct it. No restart is needed."),
				{Case: "It needs a migration", Advice: "Apply that. The agent keeps retrying."},
			},
		})
	}
	for _, d := range s.problems(problem.DifferentStatements) {
		at := slices.IndexFunc(s.Services, func(v wire.Service) bool { return v.Name == d.Service })
		if at >= 0 && len(s.operationsPending(&s.Services[at])) > 0 { // that has the same kind and subject
			continue
		}
		all = append(all, Finding{
			Kind: OperationsPending, Severity: Notice, Subject: d.Service,
			Cause:    "The instances of " + d.Service + " run different statements",
			Affected: []Affected{{Text: joinNames(d.Names) + " differ, so what an operation does can depend on the instance that gets it."}},
			Outlook:  "This is expected during a rollout or a canary.",
			Remedies: []Remedy{showInstancesRemedy(d.Service, "No rollout is in progress", "Give every instance the same operations file.")},
		})
	}
	return all
}

func showInstancesRemedy(service, when, advice string) Remedy {
	return Remedy{Case: when, Advice: advice, Command: "assent service get " + service, Action: ShowService, Target: service}
}
