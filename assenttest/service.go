package assenttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/participant"
)

// Service is a fake participant. It responds as the test configures, and records its calls.
type Service struct {
	t    testing.TB
	c    *Coordinator
	name string

	registering  sync.Mutex
	registration participant.Registration

	mu       sync.Mutex
	answers  map[participant.Phase]Answer
	branches []*branch
	changed  chan struct{} // closed when a branch changes
}

// Branch records the calls that a Service received in one transaction.
type Branch struct {
	Transaction string
	Payloads    []json.RawMessage   // of the accepted operations, in order
	Calls       []participant.Phase // in order, including retries
	// Outcome is OutcomeRolledBack for a refused branch too. It stays OutcomePrepared if there is nothing
	// to commit.
	Outcome participant.Outcome
}

type branch struct {
	Branch
	number  uint32
	busy    sync.Mutex         // serializes the calls of this branch
	stop    context.CancelFunc // cancels running work when a rollback arrives; may be nil
	results []json.RawMessage
	writes  bool              // some operation has something to commit
	vote    *participant.Vote // nil until the branch has voted
}

// Service registers a fake service, which accepts everything until Answer is called.
func (c *Coordinator) Service(name string) *Service {
	c.t.Helper()
	s := &Service{t: c.t, c: c, name: name, answers: map[participant.Phase]Answer{}, changed: make(chan struct{})}
	h := participant.NewHandler(name, (*resource)(s), participant.Limits{}, slog.New(slog.DiscardHandler))
	base := c.serve(h)
	s.registration = participant.Registration{
		HTTP: participant.Endpoints{
			Prepare: base + "/prepare", Commit: base + "/commit", Rollback: base + "/rollback", Status: base + "/status", Execute: base + "/execute",
		},
		Capabilities: []string{"read_only", "tombstone"},
		Actions:      map[string]participant.ActionEndpoints{},
	}
	c.register(name, s.registration)
	return s
}

// Answer sets how the service responds from now on to the given calls, by default execute and prepare.
//
//	bank.Answer(assenttest.Silent, participant.PhaseCommit) // unavailable after voting yes
func (s *Service) Answer(a Answer, calls ...participant.Phase) {
	if len(calls) == 0 {
		calls = []participant.Phase{participant.PhaseExecute, participant.PhasePrepare}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, phase := range calls {
		s.answers[phase] = a
	}
}

// Branches returns the branches so far, in order of first arrival.
func (s *Service) Branches() []Branch {
	list, _ := s.ended("")
	return list
}

// Committed waits until the service has committed at least n branches, and returns them. It has to wait
// because a client may continue before the service has received the decision.
func (s *Service) Committed(n int) []Branch {
	s.t.Helper()
	return s.await(participant.OutcomeCommitted, n)
}

// RolledBack is like Committed, for branches that were rolled back or refused.
func (s *Service) RolledBack(n int) []Branch {
	s.t.Helper()
	return s.await(participant.OutcomeRolledBack, n)
}

// waitTimeout bounds waits that normally take milliseconds, unless the service is configured to be silent.
const waitTimeout = 30 * time.Second

func (s *Service) await(o participant.Outcome, n int) []Branch {
	s.t.Helper()
	timeout := time.After(waitTimeout)
	for {
		list, changed := s.ended(o)
		if len(list) >= n {
			return list
		}
		select {
		case <-changed:
		case <-timeout:
			var all strings.Builder
			for _, b := range s.Branches() {
				fmt.Fprintf(&all, "\n%s: %s after %v", b.Transaction, b.Outcome, b.Calls)
			}
			s.t.Fatalf("assenttest: %s has %d branches %s, want %d. All branches:%s", s.name, len(list), o, n, &all)
		}
	}
}

// ended returns copies of the branches with outcome o, or of all branches if o is empty, and a channel
// that is closed on the next change.
func (s *Service) ended(o participant.Outcome) (list []Branch, changed chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.branches {
		if o == "" || b.Outcome == o {
			c := b.Branch
			c.Payloads, c.Calls = slices.Clone(c.Payloads), slices.Clone(c.Calls)
			list = append(list, c)
		}
	}
	return list, s.changed
}

// resource implements the participant contract in memory.
type resource Service

// begin records a call, and returns its branch and the configured answer.
func (r *resource) begin(c *participant.Call) (*branch, Answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.branches, func(b *branch) bool { return b.Transaction == c.Transaction && b.number == c.Branch })
	if i < 0 {
		i = len(r.branches)
		r.branches = append(r.branches,
			&branch{number: c.Branch, Branch: Branch{Transaction: c.Transaction, Outcome: participant.OutcomeUnknown}})
	}
	b, a := r.branches[i], r.answers[c.Phase]
	b.Calls = append(b.Calls, c.Phase)
	if c.Phase == participant.PhaseRollback && b.stop != nil {
		b.stop()
	}
	if a == nil {
		a = Yes(nil)
	}
	return b, a
}

// change runs f under the lock and wakes the waiters.
func (r *resource) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	close(r.changed)
	r.changed = make(chan struct{})
}

// work executes operations. A branch accepts either all operations of a call or none.
func (r *resource) work(ctx context.Context, b *branch, a Answer, operations []json.RawMessage) ([]json.RawMessage, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	r.change(func() { b.stop = stop })
	results, writes := make([]json.RawMessage, 0, len(operations)), b.writes
	for i, payload := range operations {
		result, err := a(ctx, payload)
		if _, no := refused(err); no {
			r.change(func() { b.Outcome = participant.OutcomeRolledBack })
		}
		if err != nil && !errors.Is(err, participant.ReadOnly) {
			return nil, participant.AtOperation(len(b.Payloads)+i, err)
		}
		writes = writes || err == nil
		text, err := json.Marshal(result)
		if err != nil {
			return nil, fmt.Errorf("the result that %s was configured to return: %w", r.name, err)
		}
		results = append(results, text)
	}
	r.change(func() {
		b.writes = writes
		b.Payloads = append(b.Payloads, operations...)
	})
	return results, nil
}

// Execute executes operations before the prepare.
func (r *resource) Execute(ctx context.Context, c *participant.Call) (participant.Execution, error) {
	b, a := r.begin(c)
	b.busy.Lock()
	defer b.busy.Unlock()
	switch done := len(b.results); {
	case b.Outcome != participant.OutcomeUnknown:
		return participant.Execution{Reason: participant.ReasonBranchEnded, Message: "the branch has ended"}, nil
	case c.First+len(c.Operations) <= done: // a duplicate call
		return participant.Execution{Executed: true, Results: b.results[c.First : c.First+len(c.Operations)]}, nil
	case c.First != done:
		return participant.Execution{Reason: participant.ReasonExecutionLost, Retryable: true}, nil
	}
	results, err := r.work(ctx, b, a, c.Operations)
	if retryable, no := refused(err); no {
		reason := participant.ReasonExecutionRefused
		if retryable {
			reason = participant.ReasonExecutionConflict
		}
		return participant.Execution{
			Reason: reason, Message: err.Error(), Code: refusal.CodeOf(err), Position: refusal.PositionOf(err).Index(), Retryable: retryable,
		}, nil
	}
	if err != nil {
		return participant.Execution{}, err
	}
	b.results = append(b.results, results...)
	return participant.Execution{Executed: true, Results: results}, nil
}

// Prepare votes.
func (r *resource) Prepare(ctx context.Context, c *participant.Call) (participant.Vote, error) {
	b, a := r.begin(c)
	b.busy.Lock()
	defer b.busy.Unlock()
	if b.vote != nil {
		return *b.vote, nil
	}
	if b.Outcome != participant.OutcomeUnknown {
		return participant.Vote{Vote: "no", Reason: "the branch has ended"}, nil
	}
	results, err := r.work(ctx, b, a, c.Operations)
	retryable, no := refused(err)
	vote := participant.Vote{Vote: "yes", Results: results}
	switch {
	case no:
		vote = participant.Vote{Vote: "no", Reason: err.Error(), Code: refusal.CodeOf(err), Retryable: retryable}
		vote.Position = refusal.PositionOf(err).Index()
	case err != nil:
		return vote, err
	case !b.writes:
		vote.Vote = "read_only"
	}
	b.vote = &vote
	if !no {
		r.change(func() { b.Outcome = participant.OutcomePrepared })
	}
	return vote, nil
}

// Finish commits or rolls back.
func (r *resource) Finish(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
	b, a := r.begin(c)
	b.busy.Lock()
	defer b.busy.Unlock()
	done, opposite := participant.OutcomeCommitted, participant.OutcomeRolledBack
	if c.Phase == participant.PhaseRollback {
		done, opposite = opposite, done
	}
	_, err := a(ctx, nil)
	if _, no := refused(err); no {
		done, err = opposite, nil
	}
	if err != nil {
		return "", err
	}
	if b.Outcome == participant.OutcomePrepared || b.Outcome == participant.OutcomeUnknown && c.Phase == participant.PhaseRollback {
		r.change(func() { b.Outcome = done })
	}
	return b.Outcome, nil
}

// Status returns the outcome of a branch.
func (r *resource) Status(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
	b, a := r.begin(c)
	if _, err := a(ctx, nil); err != nil {
		return "", err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return b.Outcome, nil
}

// InDoubt returns nothing, because the service does not register that capability.
func (*resource) InDoubt(context.Context, string, uint32, int) ([]participant.InDoubt, error) {
	return nil, nil
}
