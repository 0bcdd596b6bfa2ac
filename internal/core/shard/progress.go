package shard

import (
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/core/txn"
)

// The leader's work for one response must not depend on the number of the transaction's branches. This file lets
// proceed skip the branches that it has dealt with. The replicated state has counts for the same purpose; see
// txn/tally.go.

// A prefix is a number of leading branches that are known to meet some condition. The condition must stay true for a
// branch that has met it, so that no branch has to be tested again.
type prefix int

// extend adds the following branches that meet the condition, and reports whether all of r's branches do.
func (p *prefix) extend(r *run, meets func(*run, int) bool) bool {
	for int(*p) < len(r.branches) && meets(r, int(*p)) {
		*p++
	}
	return int(*p) == len(r.branches)
}

// progress is how far a preparing transaction with actions has come. Such a transaction gains no more branches.
type progress struct {
	// Each prefix has its condition in the method that check pairs it with.
	validated, voted, succeeded, dispatched prefix
	// validating is true once validateAll has looked at every branch, and visited once dispatch has.
	validating, visited bool
}

// passedValidation reports whether branch i does not, or no longer, make its transaction wait for a validation.
func (r *run) passedValidation(i int) bool {
	a, b := r.t.Branches[i].Action, &r.branches[i]
	return a == nil || !a.Validate || b.validationStarted && b.validateUntilUs == 0
}

// votedIfFirst is false if branch i is prepared before any action runs, and has not voted yes.
func (r *run) votedIfFirst(i int) bool {
	rec := &r.t.Branches[i]
	return rec.Action != nil || len(rec.After) > 0 || r.branches[i].votedYes()
}

// allowsCommit reports whether COMMIT need not wait for branch i. A refusal also counts as a response, but the leader
// then proposes ABORT at once.
func (r *run) allowsCommit(i int) bool {
	a, b := r.t.Branches[i].Action, &r.branches[i]
	if a == nil {
		return b.votedYes()
	}
	return a.Kind != txn.Undoable || a.Progress == txn.Done || b.responded
}

// isDispatched reports whether proceed has nothing left to do for branch i: the branch has responded, or its call is
// retried until it does. Retries end only while a decision is proposed, so stopDeciding resets the progress.
// An execute that a new leader is still repeating does not count, because the prepare must replace it.
func (r *run) isDispatched(i int) bool {
	a, b := r.t.Branches[i].Action, &r.branches[i]
	mayBeCalled := a == nil || a.Progress == txn.Started
	return r.allowsCommit(i) || mayBeCalled && !b.idle() && b.phase != PhaseExecute
}

// CheckRuns recomputes what the leader remembers about the branches of its transactions, and reports a difference.
// Simulators call it between events.
func (s *Shard) CheckRuns() error {
	var errs []error
	for id, r := range s.runs { // order does not matter: every run is checked
		if err := r.check(); err != nil {
			errs = append(errs, fmt.Errorf("transaction %s: %w", id, err))
		}
	}
	return errors.Join(errs...)
}

func (r *run) check() error {
	prepared, resultBytes := false, 0
	worked := make([]bool, len(r.branches))
	for i := range r.branches {
		b := &r.branches[i]
		prepared = prepared || b.vote == VoteYes
		resultBytes += size(b.executedResults)
		if r.t.Branches[i].Action != nil {
			resultBytes += size(b.results)
		}
		if b.mayHaveWorked {
			worked[r.t.FirstAtService(i)] = true
		}
	}
	if prepared != r.holdsPrepared || resultBytes != r.resultBytes {
		return fmt.Errorf("prepared is %t with %d bytes of results, counted %t and %d", prepared, resultBytes, r.holdsPrepared, r.resultBytes)
	}
	for i := range r.branches {
		if worked[i] != r.branches[i].serviceMayHaveWorked {
			return fmt.Errorf("branch %d: the note that its service may have worked is wrong", i+1)
		}
	}
	if r.t.Status != txn.Preparing || r.deciding {
		return nil
	}
	for _, p := range []struct {
		name   string
		length prefix
		meets  func(int) bool
	}{
		{"validated", r.progress.validated, r.passedValidation},
		{"voted", r.progress.voted, r.votedIfFirst},
		{"succeeded", r.progress.succeeded, r.allowsCommit},
		{"dispatched", r.progress.dispatched, r.isDispatched},
	} {
		for i := range int(p.length) {
			if !p.meets(i) {
				return fmt.Errorf("branch %d wrongly counts as %s", i+1, p.name)
			}
		}
	}
	return nil
}
