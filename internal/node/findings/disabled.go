package findings

import (
	"fmt"
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// problems returns the problems of one kind, sorted by service. It keeps one for each service, because two nodes may
// report the same service during a change of leader.
func (s *Snapshot) problems(kind problem.Kind) (all []problem.Problem) {
	byService := map[string]problem.Problem{}
	for i := range s.Vitals {
		for _, p := range problem.OfKind(s.Vitals[i].Problems, kind) {
			byService[p.Service] = p
		}
	}
	for _, service := range slices.Sorted(maps.Keys(byService)) {
		all = append(all, byService[service])
	}
	return all
}

// operationsDisabled reports the operations that services name in their listings, or instances in response to probes.
func (s *Snapshot) operationsDisabled() (all []Finding) {
	for _, d := range s.problems(problem.DisabledOperations) {
		service := d.Service
		cause, where := fmt.Sprintf("%s has disabled %s", service, count(d.Count, "operation")), ""
		if d.Instance != "" {
			cause = fmt.Sprintf("Instance %s of %s cannot run %s", d.Instance, service, count(d.Count, "operation"))
			where = " if they reach that instance, as they may after a failover"
		}
		f := Finding{
			Kind: OperationDisabled, Severity: Warning, Subject: service, LastError: d.Error,
			Cause:       cause,
			Affected:    []Affected{{Text: "Transactions that use " + joinNames(d.Names) + " abort" + where + "."}},
			NotAffected: "Its other operations, and its commits and rollbacks.",
			Outlook:     "An agent enables an operation again as soon as the cause is gone.",
			Remedies: []Remedy{
				{
					Case:   "The database rejects a statement",
					Advice: "Correct the schema or the privileges, or else the agent's operations file, which it reloads.",
				},
				{
					Case:   "It lacks its cancel or its reserve",
					Advice: "Add that phase to the agent's operations file, which it reloads. Then check the data of earlier aborts.",
				},
				wakeRemedy(service, "You have corrected it", "Check the service again."),
			},
		}
		if slices.Contains(d.Names, wire.ClientSQL) {
			reportRefusedSQL(&f, d.Count == 1)
		}
		all = append(all, f)
	}
	return all
}

// reportRefusedSQL adapts a finding to an agent that has refused a client's SQL. alone is true if no declared operation
// is disabled as well.
func reportRefusedSQL(f *Finding, alone bool) {
	if alone {
		f.Cause, f.Remedies = f.Subject+" has refused SQL from a client", nil
		f.NotAffected = "Its declared operations, local commits and own branches."
		f.Outlook = "The agent reports this until it has refused no SQL for ten minutes."
	}
	f.Remedies = append(f.Remedies,
		Remedy{Case: "Its clients may run any SQL", Advice: "Restart each agent with --allow-sql, or allow-sql: true inside a node."},
		Remedy{Case: "They may not", Advice: "Declare the statements in the agent's operations file, and have the clients name the operation."},
	)
}
