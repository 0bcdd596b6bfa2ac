package sqlagent

import "github.com/assent-tx/assent/internal/protocol/problem"

// Problems returns what an agent reports in its listing of prepared branches. Either argument may be nil.
func Problems(c *Catalog, e *Expiry) problem.Listed {
	holds := e.problems()
	return problem.Listed{
		DisabledOperations: c.disabledOperations(),
		ExposedOperations:  c.exposedOperations(),
		Incidents:          c.listedIncidents(),
		OverdueHolds:       holds.overdue,
		RowlessHolds:       holds.rowless,
	}
}
