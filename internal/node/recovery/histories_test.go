package recovery

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// fate is what has happened to one database since the old cluster ended the transaction.
type fate string

const (
	intact        fate = "intact"
	cleanedUp     fate = "cleaned up"
	beforeReserve fate = "restored to before the reserve"
	atReserve     fate = "restored to the reserve"
	orphaned      fate = "restored to the reserve, after the coordinator's last call"
)

// history is the truth about an order, of which the list sees only the records.
type history struct {
	decidedBy       bool
	committed       bool // by the old cluster
	clusterRestored bool // from a backup that has the order as undecided
	fates           [3]fate
}

func allHistories() (all []history) {
	fates := []fate{intact, cleanedUp, beforeReserve, atReserve, orphaned}
	for bits := range 8 {
		h := history{decidedBy: bits&1 != 0, committed: bits&2 != 0, clusterRestored: bits&4 != 0}
		atShop := fates[:3] // a mark is never reserved
		if !h.decidedBy {
			atShop = fates[:1]
		}
		for _, shop := range atShop {
			for _, first := range fates {
				for _, second := range fates {
					h.fates = [3]fate{shop, first, second}
					all = append(all, h)
				}
			}
		}
	}
	return all
}

// books has each database's record, and whether its work is there.
type books struct {
	records []string
	work    []bool
	change  change // to the coordinator's record
}

// books returns the state once the coordinator has ended the order. A restored one follows the mark, or else aborts.
func (h history) books() books {
	b := books{records: make([]string, 3), work: make([]bool, 3), change: func(*wire.RecoveryEntry) {}}
	commits := h.committed && (!h.clusterRestored || h.decidedBy && h.fates[0] == intact)
	for i, f := range h.fates {
		b.records[i] = "absent"
		switch {
		case f == cleanedUp:
			b.records[i], b.work[i] = "cleaned_up", h.committed
		case f == intact && h.committed, f == atReserve && h.clusterRestored && commits:
			b.records[i], b.work[i] = "committed", true
		case f == orphaned, f == atReserve && !h.clusterRestored:
			b.records[i] = "prepared"
		case i > 0 && f != beforeReserve:
			b.records[i] = "rolled_back"
		}
	}
	why := reason.CheckRefused
	if !h.decidedBy {
		b.records[0], why = "-", reason.VotedNo
	} else if h.clusterRestored && h.fates[0] == cleanedUp {
		why = reason.Restored
	}
	if !commits && h.clusterRestored {
		b.change = restoredAbort(why)
	} else if !commits {
		b.change = aborted(why)
	}
	return b
}

func (b *books) advice() wire.Advice { return Advise(order(strings.Join(b.records, " "), b.change)) }

// follow does what the advice says until it leaves nothing to do, or leaves the decision to the operator.
func (b *books) follow() (last wire.RecoveryAction, err error) {
	a := b.advice()
	for verb, adds := range map[string]bool{"Repeat its work at ": true, "Reverse it at ": false} {
		_, at, _ := strings.Cut(a.Text, verb)
		at, _, _ = strings.Cut(at, ".")
		for i, service := range services {
			if !strings.Contains(at, service) {
				continue
			}
			if b.work[i] == adds || i == 0 && adds {
				return a.Action, fmt.Errorf("%s cannot do that: %s", service, a.Text)
			}
			b.work[i] = adds
		}
	}
	if !a.Unfinished || a.Action == wire.ActionCompare {
		return a.Action, nil
	}
	if a.MayCommit == a.MayCancel {
		return a.Action, fmt.Errorf("the advice does not end the branch: %s", a.Text)
	}
	for i := range b.records {
		if b.records[i] == "prepared" {
			b.records[i], b.work[i] = map[bool]string{true: "committed", false: "rolled_back"}[a.MayCommit], a.MayCommit
		}
	}
	if a.Action == wire.ActionRepeat { // each repair is made only once
		return a.Action, nil
	}
	return b.follow()
}

func TestAdviceBalancesTheBooksInEveryHistory(t *testing.T) {
	for _, h := range allHistories() {
		b := h.books()
		seen, orderStands := slices.Clone(b.records), b.work[0]
		last, err := b.follow()
		balanced := b.work[1] == b.work[2] && (!h.decidedBy || b.work[1] == orderStands && b.work[0] == orderStands)
		if err != nil || !balanced && last != wire.ActionCompare {
			t.Errorf("%+v: the records %v lead to %q and the work %v: %v", h, seen, last, b.work, err)
		}
	}
}

// A comparison is a false alarm unless a history with the same records has books that do not balance.
func TestFlawlessRestoreOfTheClusterRaisesNoAlarm(t *testing.T) {
	mayBeUnbalanced := map[string]bool{}
	for _, h := range allHistories() {
		if b := h.books(); h.clusterRestored && (b.work[0] != b.work[1] || b.work[1] != b.work[2]) {
			mayBeUnbalanced[fmt.Sprint(b.records)] = true
		}
	}
	for _, h := range allHistories() {
		databaseRestored := slices.ContainsFunc(h.fates[:], func(f fate) bool { return f != intact && f != cleanedUp })
		if !h.clusterRestored || !h.decidedBy || databaseRestored {
			continue
		}
		b := h.books()
		want := wire.ActionNone
		if mayBeUnbalanced[fmt.Sprint(b.records)] {
			want = wire.ActionCompare
		}
		if got := b.advice(); got.Action != want || h.committed && want != wire.ActionNone {
			t.Errorf("%+v: the records %v lead to %+v, want %s", h, b.records, got, want)
		}
	}
}
