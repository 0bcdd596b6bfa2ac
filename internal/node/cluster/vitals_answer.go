package cluster

import (
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// vitalsAnswer is a member's response to vitalsCall. A node of 0.14.0 does not know Vitals.Problems: it sends and reads a
// list for each kind instead. Once 0.14.0 is no longer the previous release, wire.Vitals can replace this type. A kind
// that 0.14.0 lacks needs no list here.
type vitalsAnswer struct {
	wire.Vitals

	DisabledOperations  []problem.Problem `json:"DisabledOperations,omitzero"`
	UnsafeOperations    []problem.Problem `json:"UnsafeOperations,omitzero"`
	ExposedOperations   []problem.Problem `json:"ExposedOperations,omitzero"`
	Incidents           []problem.Problem `json:"Incidents,omitzero"`
	OverdueHolds        []problem.Problem `json:"OverdueHolds,omitzero"`
	RowlessHolds        []problem.Problem `json:"RowlessHolds,omitzero"`
	UnusableOperations  []problem.Problem `json:"UnusableOperations,omitzero"`
	DifferentStatements []problem.Problem `json:"DifferentStatements,omitzero"`
	LocalCommitsOff     []problem.Problem `json:"LocalCommitsOff,omitzero"`
}

func (a *vitalsAnswer) eachList(visit func(problem.Kind, *[]problem.Problem)) {
	visit(problem.DisabledOperations, &a.DisabledOperations)
	visit(problem.UnsafeOperations, &a.UnsafeOperations)
	visit(problem.ExposedOperations, &a.ExposedOperations)
	visit(problem.Incidents, &a.Incidents)
	visit(problem.OverdueHolds, &a.OverdueHolds)
	visit(problem.RowlessHolds, &a.RowlessHolds)
	visit(problem.UnusableFile, &a.UnusableOperations)
	visit(problem.DifferentStatements, &a.DifferentStatements)
	visit(problem.LocalCommitsOff, &a.LocalCommitsOff)
}

// newVitalsAnswer repeats the problems of v in the lists of 0.14.0.
func newVitalsAnswer(v *wire.Vitals) vitalsAnswer {
	a := vitalsAnswer{Vitals: *v}
	a.eachList(func(kind problem.Kind, list *[]problem.Problem) { *list = problem.OfKind(v.Problems, kind) })
	return a
}

// vitals returns the member's vitals, with their problems also if the member runs 0.14.0.
func (a *vitalsAnswer) vitals() wire.Vitals {
	v := a.Vitals
	if len(v.Problems) > 0 {
		return v
	}
	a.eachList(func(kind problem.Kind, list *[]problem.Problem) {
		for _, p := range *list {
			p.Kind = kind
			v.Problems = append(v.Problems, p)
		}
	})
	return v
}
