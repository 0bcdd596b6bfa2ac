// Package recovery lists the transactions that a restore or a failover has left in question, and says what to do about each.
//
// A hazard, an orphan and a lost commit are each one service's view. Advice from one view can lose money: "reverse it at the
// others" refunds a payment that the others have lost too. So all advice for such a transaction comes from Advise, which sees
// every database. The findings point to it, and the request that ends an orphan is checked against it.
//
// Start with Advise, which is a pure function. list.go collects its input from the databases.
package recovery

import (
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/orphan"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Advise returns the one thing to do about a transaction. The first row that applies decides. The "order" is the local commit
// of a transaction with decided_by, which Assent cannot repeat.
//
//	the databases                                                 action
//	the coordinator is still at work, or one does not respond     wait
//	a branch is prepared, and
//	  the order is absent, or the transaction has aborted         cancel
//	  the order may be lost, or an operator has handled it        compare, and then end the branch
//	  another branch lacks its work, and there is no order        repeat that work, and then commit
//	  the transaction or another branch has committed             commit
//	  otherwise                                                   compare, and then commit or cancel
//	the old cluster had ended it, and no database lacks its work  review, or none
//	a record proves too little                                    compare
//	some have the work and some lack it, and
//	  the order is missing, or the transaction has aborted        reverse
//	  otherwise                                                   repeat
//	all lack the work, or all have it                             review, or none
//
// An action changes the records, so the next list may have a further one: a cancel is followed by a reverse if a branch has
// kept its commit. No row commits or repeats work while the order is missing, and none reverses work that is not there.
func Advise(e *wire.RecoveryEntry) wire.Advice {
	f := factsOf(e)
	switch {
	case f.running():
		return wait("Assent is still ending it.")
	case f.some(silent):
		return wait("The records at " + names(f.services[silent]) + " cannot be read. " +
			"assent status says why: an agent or a database may be down, or the marks or a privilege may be missing.")
	case f.some(open):
		a := f.endOrphans()
		a.Kept, a.Unfinished = f.kept(), true
		return a
	}
	a, stands := f.reconcile()
	if f.anyBranch(isHeld) && !stands { // resolving in bulk would send them
		choice := "drop"
		if a.Action == wire.ActionCompare {
			choice = "RUN_OR_DROP"
		}
		a.Text += " Then resolve it separately, because its held messages must run only if its work stands."
		a.Commands, a.Unfinished = []string{"assent txn resolve " + f.ID + " --note TEXT --after-commit " + choice}, true
	}
	return a
}

func wait(why string) wire.Advice {
	return wire.Advice{Action: wire.ActionWait, Text: why + " Then list it again.", Unfinished: true}
}

// ruling returns what the local commit allows for the open branches.
func (f *facts) ruling() localcommit.Ruling {
	switch {
	case f.mark.Service == "":
		return localcommit.NoRuling
	case f.committed():
		return orphan.RulingAfterCommit(f.mark.State)
	case f.markEffect == has:
		return localcommit.MustCommit
	case f.markEffect == lacks:
		return localcommit.MustRollBack
	}
	return localcommit.MustWait
}

// endOrphans is the advice while a branch is prepared. Package orphan says which outcomes are possible.
func (f *facts) endOrphans() wire.Advice {
	ruling := f.ruling()
	ending := orphan.Next(f.state, ruling)
	at, commit, cancel := names(f.services[open]), "assent recovery commit "+f.ID+" --reason TEXT", "assent recovery cancel "+f.ID
	if kept := f.kept(); len(kept) > 0 {
		cancel += " --kept " + strings.Join(kept, ",")
	}
	cancel += " --reason TEXT"
	only := func(action wire.RecoveryAction, text string) wire.Advice {
		if action == wire.ActionCancel {
			return wire.Advice{Action: action, Text: text, Commands: []string{cancel}, MayCancel: true}
		}
		return wire.Advice{Action: action, Text: text, Commands: []string{commit}, MayCommit: true}
	}
	either := func(text string) wire.Advice {
		return wire.Advice{Action: wire.ActionCompare, Text: text, Commands: []string{commit, cancel}, MayCommit: true, MayCancel: true}
	}
	switch {
	case f.awaitsRuling:
		return wait("Its deciding database does not respond, or its local transaction is still open. Start that agent, or end that session.")
	case ending.MayCancel:
		return only(wire.ActionCancel, "The database of "+f.mark.Service+" has lost its local commit. Cancel it at "+at+".")
	case ending.Step == orphan.RollBack:
		return only(wire.ActionCancel, "It has not committed. Cancel it at "+at+".")
	case ruling == localcommit.MustWait:
		return either("Look for its rows at " + f.mark.Service + ". If they are there, commit it at " + at + ". Otherwise cancel it.")
	case f.handled != "" && f.committed(): // a cancel would return what the reservation has set aside
		a := only(wire.ActionCompare, "An operator has settled or resolved it. Commit it at "+at+" unless that work was done by hand. "+
			"If it was, discard a reservation, or roll a prepared transaction back with assent agent finish --force.")
		a.Commands = append(a.Commands, "assent txn discard "+f.ID+"/"+f.handled+" --reason TEXT")
		return a
	case f.handled != "":
		return either("An operator has settled or resolved it. Commit it at " + at + " only if the other services have its work, " +
			"and it was not repeated by hand. Otherwise cancel it.")
	case ending.Step != orphan.Commit && !f.some(has):
		return either("Its outcome is not known. If any other service has its work, commit it at " + at + ". Otherwise cancel it.")
	case f.some(lacks) && f.mark.Service == "":
		return only(wire.ActionRepeat, "Repeat its work at "+names(f.services[lacks])+". "+newKey+" Only then commit it at "+at+".")
	}
	return only(wire.ActionCommit, "It has committed. Commit it at "+at+" too.")
}

const (
	newKey      = "Use a new id and a new idempotency key."
	checkArrive = "Make sure that its messages have arrived. Their idempotency keys begin with the transaction's id."
	checkKeys   = "At each action's provider, look up the idempotency keys ID/BRANCH/do and ID/BRANCH/undo, " +
		"and correct what contradicts the databases."
)

// reconcile is the advice once every branch has ended. stands is true if the transaction's work exists after the operator has followed it.
func (f *facts) reconcile() (a wire.Advice, stands bool) {
	split := len(f.kept()) > 0 && f.some(lacks)
	aborted := f.refused() || !f.committed() && !f.inDoubt()
	switch {
	case f.endedAlike():
		return review("The old cluster had already ended it, so undo and repeat nothing.",
			when(f.anyBranch(isMessage), "If its rows are at "+f.mark.Service+", it has committed. "+f.messagesInDoubt())), false
	case f.some(unknown) || f.mayLackBranches() || f.some(presumed) && f.some(lacks):
		return advice(wire.ActionCompare, f.whatToCompare(), "Complete or reverse only what is partly done.", f.actionsInDoubt(),
			when(!f.committed() && f.anyBranch(isMessage), "If its work stands: "+f.messagesInDoubt())), false
	case split && (f.markEffect == lacks || aborted && f.markEffect != has):
		a = advice(wire.ActionReverse, "Its work is missing at "+names(f.services[lacks])+". Reverse it at "+names(f.kept())+".",
			f.sideEffects(), f.actionsInDoubt(), f.keyReportsCommit())
		a.Commands = f.dropPending()
		return a, false
	case split:
		return advice(wire.ActionRepeat, "Repeat its work at "+names(f.services[lacks])+".", newKey,
			f.undoneActions(), f.actionsInDoubt(), f.messagesInDoubt()), true
	case f.some(lacks) && f.committed():
		a = review("All its databases have lost it, so they agree. Reverse nothing there.", f.sideEffects())
		a.Text, a.Commands = sentences(a.Text, f.keyReportsCommit()), f.dropPending()
		return a, false
	case f.some(lacks):
		return review("None of its databases has its work.", f.actionsInDoubt()), false
	case aborted && f.some(has):
		return advice(wire.ActionCompare, "All its databases have its work, although its client was told that it aborted.",
			"Reverse it if the client has submitted the work again."), false
	}
	return review(f.whyComplete(), f.actionsInDoubt(), f.messagesInDoubt(), f.mayBeDuplicate()), true
}

func (f *facts) whatToCompare() string {
	if f.mayLackBranches() {
		return "Assent does not know all of its branches. Compare its data at every service that it may have used."
	}
	unproven := slices.Concat(f.services[unknown], f.services[presumed])
	return sentences(when(f.some(lacks), "Its work is missing at "+names(f.services[lacks])+"."),
		"The records do not show whether its work is at "+names(unproven)+". Look at the data there.")
}

func (f *facts) whyComplete() string {
	switch {
	case f.notInBackup():
		return "It committed after the backup."
	case f.anyBranch((*wire.Branch).EndedByOldCluster):
		return "The old cluster had already ended it. Repair it only if that cluster reported it as a hazard."
	case len(f.kept()) == 0:
		return "It has no work in a database."
	}
	return "All its databases have its work."
}

// sideEffects is for a committed transaction whose work does not stand.
func (f *facts) sideEffects() string {
	return when(f.committed() && (f.anyBranch(isAction) || f.anyBranch(isMessage)),
		"Its actions and messages still stand: undo those that took effect, and drop those that are pending.")
}

// dropPending returns the commands for the messages that sideEffects says to drop.
func (f *facts) dropPending() (commands []string) {
	for i := range f.Branches {
		if f.committed() && isPending(&f.Branches[i]) {
			commands = append(commands, "assent txn settle "+f.ID+" "+strconv.Itoa(i+1)+" undone --reason TEXT")
		}
	}
	return commands
}

// undoneActions is for an aborted transaction that the operator completes.
func (f *facts) undoneActions() string {
	at := f.servicesOf(isUndone)
	return when(len(at) > 0, "The abort has undone its actions at "+names(at)+", so repeat those too.")
}

func (f *facts) keyReportsCommit() string {
	return when(f.committed() && f.IdempotencyKey != "", "Its idempotency key still reports a commit, so a retry needs a new key.")
}

func (f *facts) actionsInDoubt() string {
	return when(f.anyBranch(func(b *wire.Branch) bool { return isAction(b) && (f.Restored || b.Hazard != "") }), checkKeys)
}

// messagesInDoubt is for a transaction whose work stands. An aborted one has sent no message, and a backup may lack some.
func (f *facts) messagesInDoubt() string {
	if !f.committed() && f.anyBranch(isMessage) {
		return checkArrive + " This cluster cannot send them, so submit a missing one again, with the payload from assent txn get."
	}
	return when(f.notInBackup() || f.Restored && f.Interactive, checkArrive)
}

func (f *facts) mayBeDuplicate() string {
	return when(f.Restored && f.committed() && !f.Interactive && f.mark.Service == "",
		"The old cluster may have aborted it, and its client may have submitted the work again: look for a duplicate.")
}

// review is the advice for a transaction whose databases agree.
func review(finding string, tasks ...string) wire.Advice {
	if todo := sentences(tasks...); todo != "" {
		return advice(wire.ActionReview, finding, todo)
	}
	return advice(wire.ActionNone, finding)
}

func advice(action wire.RecoveryAction, text ...string) wire.Advice {
	return wire.Advice{Action: action, Text: sentences(text...)}
}

func when(applies bool, sentence string) string {
	if applies {
		return sentence
	}
	return ""
}

func sentences(all ...string) string {
	return strings.Join(slices.DeleteFunc(all, func(s string) bool { return s == "" }), " ")
}

// names returns "a", "a and b" or "a, b and c".
func names(all []string) string {
	if len(all) < 2 {
		return strings.Join(all, "")
	}
	return strings.Join(all[:len(all)-1], ", ") + " and " + all[len(all)-1]
}
