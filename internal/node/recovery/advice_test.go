package recovery

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var services = []string{"shop", "payments", "stock"}

// order returns an entry of a committed transaction. states has those of the mark at shop, and of the branches at payments and
// stock. A dash for the mark means that the transaction has no decided_by.
func order(states string, changes ...func(*wire.RecoveryEntry)) *wire.RecoveryEntry {
	e := &wire.RecoveryEntry{Transaction: wire.Transaction{ID: "t", State: "committed", Ended: time.Unix(1, 0), Branches: []wire.Branch{
		{Service: "payments", State: "committed"}, {Service: "stock", State: "committed"},
	}}}
	for i, state := range strings.Fields(states) {
		if state == "-" {
			continue
		}
		e.Records = append(e.Records, wire.DatabaseRecord{Service: services[i], Branch: uint32(i), State: evidence.State(state)})
		if i == evidence.LocalCommit {
			e.Transaction.Branches = append(e.Transaction.Branches, wire.Branch{Service: "shop", Action: "check", When: "check"})
		}
	}
	for _, change := range changes {
		change(e)
	}
	return e
}

type change = func(*wire.RecoveryEntry)

func aborted(why reason.Code) change {
	return func(e *wire.RecoveryEntry) {
		e.Transaction.State, e.Transaction.Abort = "aborted", &wire.Abort{Reason: why}
	}
}

func restoredAbort(why reason.Code) change {
	return func(e *wire.RecoveryEntry) {
		aborted(why)(e)
		e.Transaction.State, e.Transaction.Restored = "aborting", true
	}
}

func with(when string, state wire.BranchState) change {
	return func(e *wire.RecoveryEntry) {
		e.Transaction.Branches = slices.Insert(e.Transaction.Branches, 2, wire.Branch{Service: "mail", Action: "a", When: when, State: state})
	}
}

func payments(b wire.Branch) change {
	return func(e *wire.RecoveryEntry) {
		b.Service = "payments"
		e.Transaction.Branches[0] = b
	}
}

func only(t wire.Transaction) change { return func(e *wire.RecoveryEntry) { e.Transaction = t } }

func TestAdvice(t *testing.T) {
	forgotten, refused, doubted := restoredAbort(reason.Restored), restoredAbort(reason.CheckRefused), restoredAbort(reason.VotedNo)
	keyed := func(e *wire.RecoveryEntry) { e.Transaction.IdempotencyKey = "k" }
	lacksStock := only(wire.Transaction{State: "aborted", Branches: []wire.Branch{{Service: "payments"}}})
	for name, c := range map[string]struct {
		entry *wire.RecoveryEntry
		want  wire.RecoveryAction
		says  string
	}{
		"still committing":     {order("absent prepared prepared", only(wire.Transaction{State: "committing"})), wire.ActionWait, "still ending"},
		"a silent database":    {order("no_response prepared committed"), wire.ActionWait, "shop cannot be read"},
		"an open local commit": {order("absent prepared", only(wire.Transaction{}), func(e *wire.RecoveryEntry) { e.Records[1].Orphan = wire.OrphanMarkOpen }), wire.ActionWait, "still open"},

		"reserved, with its order":        {order("committed prepared prepared"), wire.ActionCommit, "at payments and stock"},
		"reserved, the mark cleaned up":   {order("cleaned_up prepared cleaned_up"), wire.ActionCommit, "at payments"},
		"reserved, the stock lost":        {order("committed prepared absent"), wire.ActionCommit, "at payments"},
		"reserved, the order lost":        {order("absent prepared absent"), wire.ActionCancel, "cancel t --reason"},
		"reserved, only the order lost":   {order("absent prepared committed"), wire.ActionCancel, "cancel t --kept stock"},
		"reserved, the loss long ago":     {order("lost prepared committed"), wire.ActionCompare, "rows at shop"},
		"reserved, the loss resolved":     {order("resolved prepared committed"), wire.ActionCompare, "rows at shop"},
		"reserved, a branch lost":         {order("- prepared absent"), wire.ActionRepeat, "Only then commit"},
		"reserved, but handled":           {order("committed prepared committed", payments(wire.Branch{Resolution: "booked"})), wire.ActionCompare, "txn discard t/1"},
		"reserved, restored, one commit":  {order("- prepared committed", doubted), wire.ActionCommit, "at payments"},
		"reserved, restored, no commit":   {order("- prepared cleaned_up", doubted), wire.ActionCompare, "not known"},
		"reserved, restored, refused":     {order("absent prepared rolled_back", refused), wire.ActionCancel, "has not committed"},
		"reserved, rolled back unseen":    {order("cleaned_up prepared", only(wire.Transaction{State: "aborted"})), wire.ActionCompare, "rows at shop"},
		"reserved, expired, marked":       {order("committed prepared", only(wire.Transaction{})), wire.ActionCommit, "at payments"},
		"reserved, expired, mark too old": {order("cleaned_up prepared", only(wire.Transaction{})), wire.ActionCompare, "rows at shop"},

		"unrecorded, with its transaction": {order("- prepared", only(wire.Transaction{State: "aborted"})), wire.ActionCompare, "not known"},
		"unrecorded, the other committed":  {order("- committed prepared", lacksStock), wire.ActionCommit, "at stock"},
		"unrecorded, the other lacks it":   {order("- rolled_back prepared", lacksStock), wire.ActionCompare, "not known"},
		"unrecorded, the other cleaned up": {order("- cleaned_up prepared", lacksStock), wire.ActionCompare, "not known"},
		"unrecorded, and since committed":  {order("- committed committed", lacksStock), wire.ActionCompare, "not know all of its branches"},

		"reserved, the shop deleted":   {order("unverifiable prepared prepared"), wire.ActionCompare, "commit t --reason TEXT assent recovery cancel t --reason"},
		"paid, the shop deleted":       {order("unverifiable committed committed"), wire.ActionCompare, "at shop"},
		"expired, the shop deleted":    {order("unverifiable prepared", only(wire.Transaction{}), func(e *wire.RecoveryEntry) { e.Records[1].Orphan = wire.OrphanUnchecked }), wire.ActionCompare, "rows at shop"},
		"long ended, without evidence": {order("cleaned_up unverifiable cleaned_up", forgotten), wire.ActionCompare, "payments"},

		"lost everywhere":               {order("absent absent absent"), wire.ActionNone, "Reverse nothing"},
		"lost everywhere, or canceled":  {order("absent rolled_back lost", keyed), wire.ActionNone, "key still reports a commit"},
		"lost everywhere, card charged": {order("absent absent absent", with("before_commit", "done")), wire.ActionReview, "undo those"},
		"lost everywhere, message held": {order("absent absent absent", with("after_commit", "held")), wire.ActionReview, "--after-commit drop"},
		"lost, a message pending": {
			order("absent absent absent", with("after_commit", "acting")), wire.ActionReview, "assent txn settle t 3 undone --reason TEXT",
		},
		"the order lost":               {order("absent committed cleaned_up"), wire.ActionReverse, "Reverse it at payments and stock."},
		"the order and the money lost": {order("absent absent committed"), wire.ActionReverse, "Reverse it at stock."},
		"the money lost":               {order("committed absent committed"), wire.ActionRepeat, "work at payments."},
		"half a transfer lost":         {order("- absent committed"), wire.ActionRepeat, "work at payments."},
		"lost, the other unverifiable": {order("absent unverifiable absent"), wire.ActionCompare, "at payments"},
		"lost, the other resolved":     {order("absent resolved committed"), wire.ActionCompare, "at payments"},
		"lost, and left the history":   {order("- lost", only(wire.Transaction{State: "committed"})), wire.ActionCompare, "all of its branches"},
		"a hazard that is cleaned up":  {order("committed cleaned_up committed", payments(wire.Branch{Hazard: "unknown"})), wire.ActionCompare, "at payments"},
		"committed only at the shop":   {order("committed rolled_back cleaned_up", aborted(reason.CheckRefused)), wire.ActionRepeat, "payments and stock."},
		"the same, the card refunded": {
			order("committed rolled_back rolled_back", aborted(reason.CheckRefused), with("before_commit", "undone")), wire.ActionRepeat, "undone its actions at mail",
		},
		"committed despite the abort": {order("- committed rolled_back", aborted(reason.VotedNo)), wire.ActionReverse, "Reverse it at payments."},

		"ended by the old cluster": {
			order("committed cleaned_up committed", payments(wire.Branch{Settlement: &wire.Settlement{Reason: wire.EndedByOldClusterReason}})),
			wire.ActionNone, "already ended",
		},
		"undecided, and long ended":   {order("cleaned_up cleaned_up cleaned_up", forgotten), wire.ActionNone, "undo and repeat nothing"},
		"the same, with a message":    {order("cleaned_up committed cleaned_up", forgotten, with("after_commit", "dropped")), wire.ActionReview, "have arrived"},
		"the same, but contradicted":  {order("cleaned_up committed absent", forgotten), wire.ActionCompare, "at shop"},
		"undecided, and never stored": {order("absent rolled_back absent", refused), wire.ActionNone, "None of its databases"},
		"refused, perhaps paid":       {order("absent cleaned_up cleaned_up", refused), wire.ActionCompare, "at payments and stock"},
		"long ended, perhaps unpaid":  {order("cleaned_up rolled_back cleaned_up", forgotten), wire.ActionCompare, "missing at payments"},
		"long ended, the order lost":  {order("absent committed committed", forgotten), wire.ActionCompare, "at shop"},
		"undecided, half committed":   {order("- committed rolled_back", doubted), wire.ActionRepeat, "work at stock."},
		"undecided, cleaned up":       {order("- cleaned_up cleaned_up", doubted), wire.ActionCompare, "payments and stock"},
		"undecided, with an action":   {order("- rolled_back rolled_back", doubted, with("before_commit", "undone")), wire.ActionReview, "ID/BRANCH/undo"},
		"undecided, and interactive": {
			order("- rolled_back rolled_back", doubted, func(e *wire.RecoveryEntry) { e.Transaction.Interactive = true }), wire.ActionCompare, "every service",
		},
		"committed after a wait":      {order("- committed committed", func(e *wire.RecoveryEntry) { e.Transaction.Restored = true }), wire.ActionReview, "duplicate"},
		"not in the backup, and lost": {order("absent", only(wire.Transaction{State: "committed", Restored: true})), wire.ActionCompare, "every service"},
		"not in the backup":           {order("committed", only(wire.Transaction{State: "committed", Restored: true})), wire.ActionReview, "have arrived"},
	} {
		got := Advise(c.entry)
		if got.Action != c.want || !strings.Contains(got.Text+" "+strings.Join(got.Commands, " "), c.says) {
			t.Errorf("%s: %+v, want %s and %q", name, got, c.want, c.says)
		}
	}
}

func TestNoAdviceForACommittedOrderLosesMoney(t *testing.T) {
	all := []string{"committed", "prepared", "rolled_back", "absent", "cleaned_up", "lost", "resolved", "unverifiable", "no_response"}
	for _, mark := range slices.Concat([]string{"-", "committed"}, all[3:]) { // a mark is never prepared or rolled back
		for _, first := range all {
			for _, second := range all {
				states := []string{mark, first, second}
				a := Advise(order(strings.Join(states, " ")))
				orderInQuestion := mark == "lost" || mark == "resolved" || mark == "unverifiable"
				if mark == "absent" && (a.MayCommit || a.Action == wire.ActionRepeat) || orderInQuestion && a.Action == wire.ActionCommit {
					t.Errorf("%v: the advice completes a payment whose order is lost: %+v", states, a)
				}
				if a.MayCancel && mark != "absent" && (!orderInQuestion || a.Action != wire.ActionCompare) {
					t.Errorf("%v: the advice cancels the payment of an order that may exist: %+v", states, a)
				}
				if slices.Contains(states, "prepared") && !a.Unfinished {
					t.Errorf("%v: an entry with an orphan may be resolved", states)
				}
				_, reversed, _ := strings.Cut(a.Text, "Reverse it at")
				repeated, _, _ := strings.Cut(a.Text, ".")
				for i, state := range states {
					if strings.Contains(reversed, services[i]) && state != "committed" && state != "cleaned_up" {
						t.Errorf("%v: the advice refunds what %s may never have taken: %s", states, services[i], a.Text)
					}
					missing := state == "absent" || state == "lost" || state == "rolled_back"
					if a.Action == wire.ActionRepeat && strings.Contains(repeated, services[i]) != missing {
						t.Errorf("%v: the advice is wrong about the work at %s: %s", states, services[i], a.Text)
					}
				}
			}
		}
	}
}

func TestOrphansEndOnlyAsAdvised(t *testing.T) {
	for _, c := range []struct {
		states   string
		request  wire.FinishRequest
		rejected string
	}{
		{"absent prepared committed", wire.FinishRequest{Kept: []string{"stock"}}, ""},
		{"absent prepared committed", wire.FinishRequest{}, "must name"},
		{"absent prepared absent", wire.FinishRequest{Kept: []string{"stock"}}, "must name"},
		{"absent prepared committed", wire.FinishRequest{Commit: true}, "cannot be committed"},
		{"committed prepared committed", wire.FinishRequest{Commit: true}, ""},
		{"cleaned_up prepared committed", wire.FinishRequest{Kept: []string{"shop", "stock"}}, "cannot be canceled"},
		{"no_response prepared absent", wire.FinishRequest{}, "cannot be canceled"},
		{"absent rolled_back absent", wire.FinishRequest{Commit: true}, "no branch"},
		{"committed committed committed", wire.FinishRequest{}, "no branch"},
		{"committed absent absent", wire.FinishRequest{}, "no branch"},
	} {
		e := order(c.states)
		e.Advice = Advise(e)
		calls, err := PlanFinish(e, c.request)
		switch {
		case c.rejected != "" && (err == nil || !strings.Contains(err.Error(), c.rejected)):
			t.Errorf("%s, %+v: error = %v, want %q", c.states, c.request, err, c.rejected)
		case c.rejected == "" && (err != nil || len(calls) != 1 || calls[0].ListedBranch.Service != "payments" || !strings.HasSuffix(calls[0].Detail, "stock")):
			t.Errorf("%s, %+v: %+v, %v; want one call, whose audit entry names stock", c.states, c.request, calls, err)
		}
	}
}

func TestRepeatedRequestSucceedsWithoutACall(t *testing.T) {
	for states, commit := range map[string]bool{
		"committed committed committed": true, "committed committed absent": true,
		"absent rolled_back absent": false, "absent rolled_back committed": false,
	} {
		e := order(states)
		e.Advice = Advise(e)
		if calls, err := PlanFinish(e, wire.FinishRequest{Commit: commit}); err != nil || len(calls) > 0 {
			t.Errorf("%s: %+v, %v", states, calls, err)
		}
	}
}

// The agent may finish a clean-up that the old cluster has ordered after the restored cluster has listed the mark.
func TestAdviceForACommitThatTheBackupLacksSurvivesTheCleanUp(t *testing.T) {
	for state, want := range map[evidence.State]wire.RecoveryAction{
		evidence.Committed: wire.ActionReview, evidence.CleanedUp: wire.ActionReview,
		evidence.Absent: wire.ActionCompare, evidence.Unverifiable: wire.ActionCompare,
	} {
		got := Advise(&wire.RecoveryEntry{
			Transaction: wire.Transaction{State: "committed", Restored: true},
			Records:     []wire.DatabaseRecord{{Service: "shop", Branch: evidence.LocalCommit, State: state, Listed: true}},
		})
		if got.Action != want {
			t.Errorf("the mark is %s: got %s, want %s", state, got.Action, want)
		}
	}
}
