package shard

import (
	"flag"
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
)

var largeBranches = flag.Int("large.branches", 100, "the number of branches in TestLargeTransactions")

// A largeShape describes a transaction with any number of branches.
type largeShape struct {
	name string
	// branch returns the service of branch i, and its action or nil.
	branch func(i int) (string, *txn.Action)
	// refuses makes the last service vote no, or refuse its action.
	refuses bool
	// earlyTurns makes another shard announce the turn of each order key before the transaction has its ticket.
	earlyTurns bool
	// waits makes the first step wait for another transaction's lock.
	waits bool
}

func largeShapes() []largeShape {
	numbered := func(i int) string { return "s" + strconv.Itoa(i) }
	message := &txn.Action{Name: "act", Kind: txn.Retriable}
	inOrder := &txn.Action{Name: "act", Kind: txn.Undoable, InOrder: true}
	services := func(i int) (string, *txn.Action) { return numbered(i), nil }
	all := func(a *txn.Action) func(int) (string, *txn.Action) {
		return func(int) (string, *txn.Action) { return "m", a }
	}
	firstAndRest := func(a *txn.Action, rest func(int) (string, *txn.Action)) func(int) (string, *txn.Action) {
		return func(i int) (string, *txn.Action) {
			if i == 0 {
				return "m", a
			}
			return rest(i)
		}
	}
	return []largeShape{
		{name: "services", branch: services},
		{name: "services_with_a_message", branch: firstAndRest(message, services)},
		{name: "services_with_an_action", branch: firstAndRest(inOrder, services)},
		{name: "services_that_abort", branch: firstAndRest(message, services), refuses: true},
		{name: "messages", branch: all(message)},
		{name: "messages_after_a_lock_wait", branch: all(message), waits: true},
		{name: "listed_messages", branch: all(&txn.Action{Name: "act", Kind: txn.Retriable, InOrder: true})},
		{name: "messages_to_many_services", branch: func(i int) (string, *txn.Action) { return numbered(i), message }},
		{name: "messages_with_order_keys", branch: func(i int) (string, *txn.Action) {
			return "m", &txn.Action{Name: "act", Kind: txn.Retriable, Order: numbered(i)}
		}},
		{name: "messages_with_several_order_keys", branch: func(i int) (string, *txn.Action) {
			return "m", &txn.Action{Name: "act", Kind: txn.Retriable, Order: "a" + numbered(i) + txn.OrderSeparator + "b" + numbered(i)}
		}},
		{name: "turns_before_the_ticket", earlyTurns: true, branch: func(i int) (string, *txn.Action) {
			return "m", &txn.Action{Name: "act", Kind: txn.Retriable, Order: numbered(i), Validate: true} // which delays the ticket
		}},
		{name: "validated_messages", branch: all(&txn.Action{Name: "act", Kind: txn.Retriable, Validate: true})},
		{name: "actions_in_order", branch: all(inOrder)},
		{name: "actions_after_a_prepare", branch: firstAndRest(nil, all(inOrder))},
		{name: "parallel_actions", branch: all(&txn.Action{Name: "act", Kind: txn.Undoable})},
	}
}

// undoneShapes abort, and leave the default order. Each response to an undo may cost work for every branch, but no more.
func undoneShapes() []largeShape {
	inOrder := &txn.Action{Name: "act", Kind: txn.Undoable, InOrder: true}
	return []largeShape{
		{name: "undos_with_a_parallel_action", refuses: true, branch: func(i int) (string, *txn.Action) {
			if i == 1 {
				return "m", &txn.Action{Name: "act", Kind: txn.Undoable}
			}
			return "m", inOrder
		}},
		{name: "undos_beside_prepared_branches", refuses: true, branch: func(i int) (string, *txn.Action) {
			if i%2 == 0 {
				return "s" + strconv.Itoa(i), nil
			}
			return "m", inOrder
		}},
	}
}

// run takes a transaction of n branches to its end. Each response gets a log entry of its own.
func (shape largeShape) run(t *testing.T, n int) {
	m := newMailer(t, nil)
	m.respondTo = func(c *Call) CallDone {
		switch {
		case c.Phase == PhasePrepare && shape.refuses && int(c.Branch) == n-1:
			return CallDone{Response: VoteNo}
		case c.Phase == PhaseDo && shape.refuses && int(c.Branch) == n-1:
			return CallDone{Response: Refused, Definite: true}
		case c.Phase == PhasePrepare:
			return CallDone{Response: VoteYes}
		case c.Phase == PhaseDo, c.Phase == PhaseValidate:
			return CallDone{Response: Executed, Results: [][]byte{[]byte("1")}}
		}
		return CallDone{Response: Acknowledged}
	}
	if shape.waits {
		m.submit(&txn.Begin{
			Branches: []txn.BeginBranch{{Service: "m", Generation: 1, Ops: [][]byte{[]byte("1")}}},
			Locks:    lock.Normalize([]lock.Need{{Key: "m/0", Mode: lock.X}}),
		})
	}
	open := txn.Open{ID: m.newID(), TimeoutMs: 3_600_000, IdleMs: 60_000}
	m.step(&Submit{Token: 1, ID: open.ID, Begin: txn.AppendOpen(nil, &open), Wait: WaitNone})
	const steps = 10 // not a fixed size of steps, because the response to each step lists all branches
	for step := range steps {
		c := txn.Enlist{ID: open.ID, Step: uint32(step + 1)}
		var needs []lock.Need
		for i := step * n / steps; i < (step+1)*n/steps; i++ {
			service, action := shape.branch(i)
			if len(c.Branches) == 0 || c.Branches[len(c.Branches)-1].Service != service {
				c.Branches = append(c.Branches, txn.EnlistBranch{Service: service, Generation: 1})
			}
			c.Ops = append(c.Ops, txn.EnlistOp{Branch: uint32(len(c.Branches) - 1), Payload: []byte("1"), Action: action})
			needs = append(needs, lock.Need{Key: service + "/" + strconv.Itoa(i), Mode: lock.X})
		}
		c.Locks = lock.Normalize(needs)
		m.step(&Enlist{Token: Token(2 + step), ID: c.ID, Step: c.Step, Enlist: txn.AppendEnlist(nil, &c)})
		if shape.waits && step == 0 {
			if m.sh.runs[open.ID].keys == nil {
				t.Fatal("the step does not wait")
			}
			m.run(100)
		}
	}
	m.step(&Seal{Token: 2 + steps, ID: open.ID, Wait: WaitNone})

	st := m.sh.State()
	if shape.earlyTurns {
		for _, key := range st.Get(open.ID).OrderParts(1)[0].Keys {
			m.sh.handleTurn(&Message{Kind: MessageTurn, From: 1, ID: open.ID, Key: key, Token: 1})
		}
		if ticket, turns := st.Get(open.ID).Ticket, len(m.sh.ordering.turns); ticket != 0 || turns != n {
			t.Fatalf("the transaction has ticket %d and %d turns, want no ticket and %d turns", ticket, turns, n)
		}
	}
	for ms := 0; st.Live() > 0 || st.TotalOutboxSize() > 0; ms++ {
		if ms > 2*n+100 { // a call takes 1 ms, and no shape needs more than two turns for each branch
			t.Fatalf("the transaction is still %s", st.Get(open.ID).Status)
		}
		m.run(1)
	}
	want := txn.Committed
	if shape.refuses {
		want = txn.Aborted
	}
	if got := st.Get(open.ID); got.Status != want || len(got.Branches) != n {
		t.Errorf("the transaction is %s with %d branches, want %s with %d", got.Status, len(got.Branches), want, n)
	}
	if err := st.Check(); err != nil {
		t.Error(err)
	}
}

// TestLargeTransactionsTakeLinearWork runs these transactions too, and counts their statements.
func TestLargeTransactions(t *testing.T) {
	for _, shape := range append(largeShapes(), undoneShapes()...) {
		t.Run(shape.name, func(t *testing.T) { shape.run(t, *largeBranches) })
	}
}

// Copying all branches is a single statement, so only the allocations show it.
func TestLargeTransactionsAllocateLinearly(t *testing.T) {
	for _, shape := range largeShapes() {
		t.Run(shape.name, func(t *testing.T) {
			each := func(n int) float64 { return allocatedBy(func() { shape.run(t, n) }) / float64(n) }
			if few, many := each(200), each(2000); many > 2*few {
				t.Errorf("%.0f bytes for each of 200 branches, %.0f for each of 2,000", few, many)
			}
		})
	}
}
