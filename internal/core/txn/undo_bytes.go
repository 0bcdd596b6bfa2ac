package txn

import (
	"fmt"
	"maps"
)

// This file counts the bytes of the payloads and results of undoable actions. An undo needs both, so they cannot be dropped
// before the branch has ended. The leader instead limits their memory by rejecting new work when the count is too high.

// UndoBytesAt returns the size of the payloads and results that are kept for the undoable actions and checks
// of a service.
func (s *State) UndoBytesAt(service string) int { return s.undoBytes[service] }

// UndoBytes returns the sum of UndoBytesAt over all services.
func (s *State) UndoBytes() int { return s.allUndoBytes }

func (b *Branch) undoBytes() int {
	if b.Action == nil || b.Action.Kind == Retriable || len(b.Ops) == 0 {
		return 0
	}
	return len(b.Ops[0]) + opBytes + len(b.Action.Result) + len(b.Action.Masked)
}

// countUndo adds a branch's bytes to its service's total if by is 1, and subtracts them if by is -1.
func (s *State) countUndo(b *Branch, by int) {
	n := by * b.undoBytes()
	if n == 0 {
		return
	}
	s.allUndoBytes += n
	s.undoBytes[b.Service] += n
	if s.undoBytes[b.Service] == 0 {
		delete(s.undoBytes, b.Service)
	}
}

// replaceAction replaces a branch's action, and accounts for the change in the size of its result.
func (s *State) replaceAction(t *Txn, i int, a *Action) {
	t.update(i, func(b *Branch) {
		s.countUndo(b, -1)
		b.Action = a
		s.countUndo(b, 1)
	})
}

func (s *State) checkUndoBytes() error {
	want := map[string]int{}
	for _, t := range s.txns { // order does not matter: sums
		for i := range t.Branches {
			if n := t.Branches[i].undoBytes(); n > 0 {
				want[t.Branches[i].Service] += n
			}
		}
	}
	if !maps.Equal(want, s.undoBytes) {
		return fmt.Errorf("bytes of undoable actions by service: %v, counted %v", want, s.undoBytes)
	}
	return nil
}
