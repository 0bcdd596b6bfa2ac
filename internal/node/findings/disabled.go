package findings

import (
	"fmt"
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// listedByServices returns one kind of summary of each service's listing, sorted by service. Two nodes may report the
// same service during a change of leader.
func (s *Snapshot) listedByServices(of func(*wire.Vitals) []wire.DisabledOperations) (summaries []wire.DisabledOperations) {
	byService := map[string]wire.DisabledOperations{}
	for i := range s.Vitals {
		for _, d := range of(&s.Vitals[i]) {
			byService[d.Service] = d
		}
	}
	for _, service := range slices.Sorted(maps.Keys(byService)) {
		summaries = append(summaries, byService[service])
	}
	return summaries
}

// operationsDisabled reports the operations that services name in their listings, or instances in response to probes.
func (s *Snapshot) operationsDisabled() (all []Finding) {
	for _, d := range s.listedByServices(func(v *wire.Vitals) []wire.DisabledOperations { return v.DisabledOperations }) {
		service := d.Service
		cause, where := fmt.Sprintf("%s has disabled %s", service, count(d.Count, "operation")), ""
		if d.Instance != "" {
			cause = fmt.Sprintf("Instance %s of %s cannot run %s", d.Instance, service, count(d.Count, "operation"))
			where = " if they reach that instance, as they may after a failover"
		}
		all = append(all, Finding{
			Kind: OperationDisabled, Severity: Warning, Subject: service, LastError: d.Error,
			Cause:       cause,
			Affected:    []Affected{{Text: "Transactions that use " + joinNames(d.Names) + " abort" + where + "."}},
			NotAffected: "Its other operations, and its commits and rollbacks.",
			Outlook:     "An agent enables an operation again as soon as the database accepts its statements.",
			Remedies: []Remedy{
				{
					Case:   "The database rejects a statement",
					Advice: "Correct the schema or the privileges, or else the agent's operations file, which it reloads.",
				},
				wakeRemedy(service, "You have corrected it", "Check the service again."),
			},
		})
	}
	return all
}
