package linear

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// Question is a kind of request about a transaction.
type Question uint8

// The kinds of request. All except Look can change an undecided transaction.
const (
	Begin    Question = iota // begins an interactive transaction
	Submit                   // begins a one-shot transaction and requests its commit
	Look                     // queries the status, or runs a step
	Rollback                 // also valid before the transaction begins, which then never happens
	Commit
)

func (q Question) String() string {
	return [...]string{"begin", "submit", "look", "rollback", "commit"}[q]
}

// Outcome is what a response revealed to a client.
type Outcome uint8

// The outcomes. A rejection that reveals nothing about the transaction counts as Nothing.
const (
	Nothing Outcome = iota // no response
	NotFound
	Open // not yet decided
	Committed
	Aborted
)

func (o Outcome) String() string {
	return [...]string{"nothing", "not found", "open", "committed", "aborted"}[o]
}

// Status records clients' requests about transactions and the responses. It is safe for concurrent use.
// The zero value is ready to use.
type Status struct {
	clock
	asked []inquiry
}

type inquiry struct {
	id          string
	question    Question
	outcome     Outcome
	call, reply int64
}

// Ask records a request and must be called before the request is sent. It returns a function that records
// the response. Call that function at most once, after the response arrives, and not at all if none does.
func (s *Status) Ask(id string, q Question) (told func(Outcome)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now++
	at := len(s.asked)
	s.asked = append(s.asked, inquiry{id, q, Nothing, s.now, never})
	return func(o Outcome) {
		if o == Nothing {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.now++
		s.asked[at].outcome, s.asked[at].reply = o, s.now
	}
}

// Check returns the transactions whose responses are not linearizable.
func (s *Status) Check() []Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return checkStatus(s.asked)
}

func checkStatus(asked []inquiry) []Problem {
	return search(statusOperations(asked), model{statusModel, statusTiming})
}

// statusOperations models each request as two operations. The request takes effect at one instant, and its
// response, which may wait for a decision, reflects the state at another.
func statusOperations(asked []inquiry) (operations []operation) {
	for _, a := range asked {
		if a.question != Look && a.outcome != NotFound {
			operations = append(operations, operation{a.id, a.question, nil, a.call, a.reply})
		}
		if a.outcome != Nothing {
			operations = append(operations, operation{a.id, a.question, a.outcome, a.call, a.reply})
		}
	}
	return operations
}

// state is the state of a transaction, as far as clients can observe it.
type state uint8

const (
	absent state = iota
	active
	sealed // the commit was requested
	committed
	aborted
)

var statusModel = porcupine.Model{
	Init: func() any { return absent },
	Step: func(s, q, o any) (bool, any) {
		if o == nil {
			return true, arrives(s.(state), q.(Question)) //nolint:forcetypeassert // the model sees no other types
		}
		return tell(s.(state), o.(Outcome)) //nolint:forcetypeassert // the model sees no other types
	},
	Equal: func(a, b any) bool { return a == b },
	DescribeOperation: func(q, o any) string {
		if o == nil {
			return fmt.Sprintf("%s takes effect", q)
		}
		return fmt.Sprintf("%s returns %s", q, o)
	},
}

// statusTiming relies on a transaction never returning to an earlier state. So an operation that has no effect now has
// none later. The exception is a commit before the begin: later it may seal the transaction, which only allows more responses.
func statusTiming(s any, o operation) timing {
	if s == absent && o.input == Commit && o.output == nil {
		return lazy
	}
	if legal, next := statusModel.Step(s, o.input, o.output); legal && next == s {
		return eager
	}
	return anyTime
}

// arrives returns the state after a request takes effect. A rollback does not change a transaction that
// has begun, because the model already allows the coordinator to abort it at any time.
func arrives(s state, q Question) state {
	switch {
	case q == Begin && s == absent:
		return active
	case q == Submit && s == absent, q == Commit && s == active:
		return sealed
	case q == Rollback && s == absent:
		return aborted // it can never begin now
	}
	return s
}

// tell reports whether a client may receive this outcome in state s, and returns the next state. Decisions
// that the coordinator can make on its own take effect when they are reported: the abort of a transaction
// that has begun (by a timeout, as a victim or by a no vote), and the commit of a sealed one.
func tell(s state, told Outcome) (bool, state) {
	switch told {
	case NotFound:
		return s == absent, s
	case Open:
		return s == active || s == sealed, s
	case Committed:
		return s == sealed || s == committed, committed
	default:
		return s != absent && s != committed, aborted
	}
}
