package txn

import (
	"errors"
	"slices"
)

// A transaction may have thousands of branches, and each branch's response leads to a record. If applying that record
// visited all branches, one transaction would stall its shard. So a Txn keeps counts of its branches, which this file
// maintains:
//
//   - A new branch is passed to link.
//   - A change to one branch goes through update.
//   - A change to many branches, such as a step or the decision, ends with Recount.
//
// The counts depend only on the branches, and not on the order of their changes. Snapshots therefore omit the counts,
// and State.Check verifies them.

// branchCount is a number of branches, or the index of a branch. Neither exceeds MaxBranches.
type branchCount = int16

// tally summarizes all branches of a transaction.
type tally struct {
	// These fields count branches by what the request asked for.
	twoPhase  branchCount
	own       branchCount
	undoable  branchCount
	checks    branchCount
	validated branchCount // messages whose receivers validate them
	ordered   branchCount // messages with an order key
	withAfter branchCount // branches with an After list
	unchained branchCount // branches that leave the default order; see Txn.Chained

	// These fields count branches by their state.
	idle              branchCount // undoable actions that have not started
	finishing         branchCount
	inOutbox          branchCount
	dependentInOutbox branchCount // see Txn.HasDependentMessages
	settled           branchCount
	hazards           branchCount // see Branch.Hazard
	needOperator      branchCount // see Txn.isHazardous

	// ranks has the branches of each blockingRank.
	ranks [maxBlockingRank + 1]rankTally
	// actionBytes and dataBytes are the sums of Branch.actionMemory and Branch.dataBytes.
	actionBytes int32
	dataBytes   int
}

// rankTally counts the branches of one blockingRank. first is the index of the first of them, or 0 if there is none.
type rankTally struct{ count, first branchCount }

// serviceLink connects a branch to the transaction's other branches at the same service. It never changes.
type serviceLink struct {
	first branchCount // the index of the first branch at the service, which has the serviceTally
	// inOrder is the value of serviceTally.inOrder just after this branch was added.
	inOrder branchCount
}

// serviceTally summarizes a transaction's branches at one service.
type serviceTally struct {
	// link sets these fields. twoPhase and firstAction are 1-based indexes of the first such branch, or 0.
	twoPhase, firstAction branchCount
	inOrder               branchCount // undoable actions that run in the default order

	finishing, inOutbox branchCount
	pendingActions      branchCount // actions that may still be called
}

// maxSearchedBranches is the number of branches up to which a search by service is cheaper than a map.
const maxSearchedBranches = 16

// link connects branch i to the earlier branches at its service. It must be called once for each branch, in order.
func (t *Txn) link(i int) {
	b := &t.Branches[i]
	first := t.FirstAt(b.Service) // finds branch i itself, unless the map is in use
	if first < 0 {
		first = i
		t.firstByService[b.Service] = branchCount(i)
	}
	at := &t.Branches[first].atService
	switch {
	case b.Action == nil && at.twoPhase == 0:
		at.twoPhase = branchCount(i + 1)
	case b.Action != nil && at.firstAction == 0:
		at.firstAction = branchCount(i + 1)
	}
	if b.undoable() && b.Action.InOrder {
		at.inOrder++
	}
	b.link = serviceLink{first: branchCount(first), inOrder: at.inOrder}

	if i == maxSearchedBranches {
		t.firstByService = map[string]branchCount{}
		for j := range i + 1 {
			t.firstByService[t.Branches[j].Service] = t.Branches[j].link.first
		}
	}
}

// linkAll links and counts the branches of a transaction that was just created or decoded.
func (t *Txn) linkAll() {
	for i := range t.Branches {
		t.link(i)
	}
	t.Recount()
	t.indexOrderKeys()
}

// FirstAt returns the index of the first branch at a service, or -1.
func (t *Txn) FirstAt(service string) int {
	if t.firstByService != nil {
		if i, found := t.firstByService[service]; found {
			return int(i)
		}
		return -1
	}
	for i := range t.Branches {
		if t.Branches[i].Service == service {
			return i
		}
	}
	return -1
}

// tallyAt returns the summary of the branches at a service. It is zero if there are none.
func (t *Txn) tallyAt(service string) serviceTally {
	if i := t.FirstAt(service); i >= 0 {
		return t.Branches[i].atService
	}
	return serviceTally{}
}

// FirstAtService returns the index of the first branch that has the same service as branch i.
func (t *Txn) FirstAtService(i int) int { return int(t.Branches[i].link.first) }

// LaterActionsInOrder returns the number of undoable actions that follow branch i at its service, in the default order.
func (t *Txn) LaterActionsInOrder(i int) int {
	link := t.Branches[i].link
	return int(t.Branches[link.first].atService.inOrder - link.inOrder)
}

// Recount recomputes the counts from the branches. A caller that changes the branches of its own copy of a transaction
// must call Recount before it uses the copy's methods.
func (t *Txn) Recount() {
	t.tally = tally{}
	for i := range t.Branches {
		at := &t.Branches[i].atService // is reset before it is used, because a branch never links to a later one
		at.finishing, at.inOutbox, at.pendingActions = 0, 0, 0
		t.count(i, 1)
		t.addRank(i)
	}
}

// update lets change modify branch i, and adjusts the counts. change must not read them.
func (t *Txn) update(i int, change func(*Branch)) {
	b := &t.Branches[i]
	rank := b.blockingRank()
	t.count(i, -1)
	change(b)
	t.count(i, 1)
	if b.blockingRank() != rank {
		t.removeRank(i, rank)
		t.addRank(i)
	}
}

// count adds branch i to the counts if by is 1, and subtracts it if by is -1. It leaves tally.ranks alone.
func (t *Txn) count(i int, by branchCount) {
	add := func(n *branchCount, applies bool) {
		if applies {
			*n += by
		}
	}
	b, all := &t.Branches[i], &t.tally
	isAction, inOutbox := b.Action != nil, b.Status == BranchInOutbox
	add(&all.twoPhase, !isAction)
	add(&all.own, b.Own)
	add(&all.undoable, b.undoable())
	add(&all.checks, isAction && b.Action.Kind == Check)
	add(&all.validated, isAction && b.Action.Validate)
	add(&all.ordered, b.ordered())
	add(&all.withAfter, len(b.After) > 0)
	add(&all.unchained, b.unchained())

	add(&all.idle, b.undoable() && b.Action.Progress == Idle)
	add(&all.finishing, b.Status == BranchFinishing)
	add(&all.inOutbox, inOutbox)
	add(&all.dependentInOutbox, inOutbox && len(b.After) > 0)
	add(&all.settled, b.Settled != nil)
	add(&all.hazards, b.Hazard())
	add(&all.needOperator, b.needsOperator())
	all.actionBytes += int32(by) * int32(b.actionMemory())
	all.dataBytes += int(by) * b.dataBytes()

	at := &t.Branches[b.link.first].atService
	add(&at.finishing, b.Status == BranchFinishing)
	add(&at.inOutbox, inOutbox)
	add(&at.pendingActions, isAction && (b.Unfinished() || inOutbox))
}

func (t *Txn) addRank(i int) {
	r := &t.tally.ranks[t.Branches[i].blockingRank()]
	if r.count == 0 || branchCount(i) < r.first {
		r.first = branchCount(i)
	}
	r.count++
}

// removeRank is called after branch i has lost the given rank.
func (t *Txn) removeRank(i, rank int) {
	r := &t.tally.ranks[rank]
	r.count--
	switch {
	case r.count == 0:
		r.first = 0
	case int(r.first) == i:
		for t.Branches[r.first].blockingRank() != rank {
			r.first++
		}
	}
}

// checkTally verifies the counts and links, by computing them anew.
func (t *Txn) checkTally() error {
	fresh := Txn{Branches: slices.Clone(t.Branches)}
	for i := range fresh.Branches {
		fresh.Branches[i].atService = serviceTally{}
	}
	fresh.linkAll()
	if fresh.tally != t.tally {
		return errors.New("the counts of its branches are outdated")
	}
	for i := range t.Branches {
		got, want := &t.Branches[i], &fresh.Branches[i]
		if got.link != want.link || got.atService != want.atService || t.FirstAt(got.Service) != int(want.link.first) {
			return errors.New("the counts of its branches at " + got.Service + " are outdated")
		}
	}
	return nil
}
