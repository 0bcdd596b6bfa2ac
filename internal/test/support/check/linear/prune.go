package linear

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

// model is a sequential specification, with advice for the search.
type model struct {
	porcupine.Model
	timing func(state any, o operation) timing
}

// timing says when the search should try an operation, given the current state.
type timing uint8

const (
	anyTime timing = iota
	// eager: the operation is legal now, and cannot change the state, now or later. Delaying it gains nothing.
	eager
	// lazy: the operation is always legal, and delaying it never makes another operation illegal. It waits until
	// its response is the earliest that remains.
	lazy
)

// position is a point in the search. It identifies operations by their index.
type position struct {
	state  any
	done   []bool
	due    int // the remaining operation with the earliest response, or -1
	forced int // an eager operation that can come next, or -1
}

// pruned returns a model whose inputs are indexes into operations, and that allows only the orders that follow m's timing.
//
// Most operations change nothing, such as twenty concurrent rollbacks of an aborted transaction. After one wrong choice,
// porcupine would try every subset of them before it backtracks. With the pruned model, it tries them in one order.
//
// m still checks every step. So a wrong timing could reject a legal history, but could never accept an illegal one.
func (m model) pruned(operations []operation) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return m.positionAt(m.Init(), make([]bool, len(operations)), operations) },
		Step: func(from, index, _ any) (bool, any) {
			p, i := from.(position), index.(int) //nolint:forcetypeassert // the model sees no other types
			o := operations[i]
			if p.forced >= 0 && i != p.forced || i != p.due && m.timing(p.state, o) == lazy {
				return false, from
			}
			legal, next := m.Step(p.state, o.input, o.output)
			if !legal {
				return false, from
			}
			done := slices.Clone(p.done)
			done[i] = true
			return true, m.positionAt(next, done, operations)
		},
		// Porcupine compares only positions that have done the same operations.
		Equal: func(a, b any) bool {
			return m.Equal(a.(position).state, b.(position).state) //nolint:forcetypeassert // the model sees no other types
		},
	}
}

func (m model) positionAt(state any, done []bool, operations []operation) position {
	p := position{state: state, done: done, due: -1, forced: -1}
	for i, o := range operations {
		if !done[i] && (p.due < 0 || o.reply < operations[p.due].reply) {
			p.due = i
		}
	}
	for i, o := range operations {
		if !done[i] && o.call <= operations[p.due].reply && m.timing(state, o) == eager {
			p.forced = i
			break
		}
	}
	return p
}
