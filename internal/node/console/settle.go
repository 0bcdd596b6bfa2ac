package console

import (
	"context"
	"html/template"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var forceQuestion = question{
	Name: "force",
	Text: "The service is still responding, so it may finish this branch on its own.",
	Answers: []answer{
		{"yes", "Settle it anyway", "Only if you know that it never will."},
	},
}

const pendingCheckAdvice = "A client's local transaction may have committed, so look each one up in its database, " +
	"then commit it or roll it back. " +
	"One with decided_by needs the command on its page."

func (f *form) addPending(d *pendingKind, branches []string) {
	e := countedEffect(len(branches), d.one, d.many, d.effect).listing(branches, func(branch string) template.HTML {
		id, _, _ := strings.Cut(branch, "/")
		return idLink(id)
	})
	e.Warning = d != pendingRollback
	f.add(e)
	f.Hidden[d.Name+".branches"] = strings.Join(branches, " ")
}

func releasedKeysEffect(keys []string) effect {
	return countedEffect(len(keys), "key is", "keys are", "unlocked.").listing(keys, asCode)
}

func previewSettle(ctx context.Context, v *pageRequest) (view, error) {
	if v.Query.Has("id") {
		return previewSettleBranch(ctx, v)
	}
	s, err := v.api.Service(ctx, v.Query.Get("service"))
	if err != nil {
		return view{}, err
	}
	title := "Settle the transactions that " + s.Name + " left open"
	o, err := v.openWorkAt(ctx, s.Name)
	switch {
	case err != nil:
		return view{}, err
	case len(o.ids) == 0 && len(o.withCheck) > 0:
		return view{Title: title, Data: &form{
			Lead: "Nothing can be settled here. " + count(len(o.withCheck), "transaction", "transactions") +
				" with a check " + plural(len(o.withCheck), "stays", "stay") + " open. " + pendingCheckAdvice,
			First: markup(`<a href="%s">See the undecided transactions</a>`, link("transactions", "state", wire.ListActive, "service", s.Name)),
		}}, nil
	case len(o.ids) == 0:
		return nothingToDo(title, "Nothing is open at %s.", s.Name)
	case s.Health.Failures == 0 && s.Health.Responded.IsZero():
		return nothingToDo(title,
			"No call to %s has succeeded or failed yet, for example because a leader has just changed. Reload this page in a few seconds.", s.Name)
	case !failing(&s.Health):
		return nothingToDo(title,
			"%s is responding, so it will finish its transactions on its own. To settle one anyway, open that transaction.", s.Name)
	}
	locks, err := v.api.Locks(ctx, wire.LockQuery{Service: s.Name, PageSize: bulkSize})
	if err != nil {
		return view{}, err
	}
	f := &form{
		Lead: "Use this for a service that is permanently gone. Assent stops waiting for it and releases the locks. " +
			"Settled transactions stay listed, so you can check the data afterwards. " + reservationSettleWarning,
		Button: "Settle " + count(len(o.ids), "transaction", "transactions"), Final: true, Hidden: map[string]string{},
	}
	if o.onlyMessages() {
		f.Lead = "Use this for a service that is permanently gone. Assent stops retrying its messages. Their transactions stay committed."
	}
	if o.more {
		f.Lead += truncatedNotice
	}
	keys, waiters := heldBy(locks.Locks, o.ids)
	free := releasedKeysEffect(keys)
	if locks.NextPageToken != "" {
		free.Text = "or more keys are unlocked."
	}
	f.add(free)
	f.add(countedEffect(len(waiters), "other transaction stops", "other transactions stop", "waiting for them."))
	var work []string
	for _, d := range pendingKinds {
		f.addPending(d, o.branches[d])
		work = append(work, o.branches[d]...)
		if d == pendingRollback { // the service was never sent a commit for these
			f.Hidden[d.Name] = "rolled_back"
		} else if len(o.branches[d]) > 0 {
			f.Questions = append(f.Questions, d.question)
		}
	}
	v.addPayloads(ctx, f, work)
	var undecided []string
	for _, state := range undecidedStates {
		f.Hidden[string(state)] = strings.Join(o.undecided[state], " ")
		undecided = append(undecided, o.undecided[state]...)
	}
	if len(undecided) > 0 && s.State == wire.ServiceActive {
		const why = "If clients are still sending it work, keys will be locked again."
		f.First = why + " Stop the clients first, or have a user with the register role remove the service."
		if v.May("DeleteService", s.Name) {
			f.First = markup(why+` <a href="%s">Remove the service first…</a>`, v.Form("remove", "service", s.Name))
		}
	}
	f.add(countedEffect(len(undecided), "undecided transaction that needs this service is",
		"undecided transactions that need this service are",
		"rolled back, which also unlocks keys at other services. Branches that have reached the service are settled too.",
	).listing(undecided, idLink))
	f.add(countedEffect(len(o.withCheck), "transaction with a check stays",
		"transactions with a check stay", "open. "+pendingCheckAdvice).listing(o.withCheck, idLink).withWarning())
	return view{Title: title, Data: f}, nil
}

func previewSettleBranch(ctx context.Context, v *pageRequest) (view, error) {
	t, b, err := v.queriedBranch(ctx)
	if err != nil {
		return view{}, err
	}
	title, d := "Settle a branch of "+b.Service, pendingKindOf(t, b)
	switch {
	case d == nil && t.Terminal():
		return nothingToDo(title, "This branch has already ended.")
	case d == nil:
		return nothingToDo(title, "The transaction is not decided yet. Roll it back first.")
	}
	f := &form{
		Lead:   "Use this for a branch that its service will never finish. Assent stops waiting for it and records the outcome that you choose.",
		Button: "Settle this branch", Final: true, Hidden: map[string]string{}, Questions: []question{d.question},
	}
	dryRun := wire.Settlement{Outcome: d.Answers[0].Value, Reason: "preview", DryRun: true}
	after, err := v.api.Settle(ctx, t.ID, b.ID, dryRun)
	dryRun.Force = hasReason(err, reason.StillAnswers)
	if dryRun.Force {
		f.Questions = append(f.Questions, forceQuestion)
		after, err = v.api.Settle(ctx, t.ID, b.ID, dryRun)
	}
	if err != nil && !hasReason(err, reason.NotDecided) { // settleBranch rolls back a one-phase transaction first
		return view{}, err
	}
	f.add(releasedKeysEffect(after.Releases))
	f.addPending(d, []string{t.ID + "/" + b.ID})
	f.addPayload(t.ID, b)
	if b.StuckReservation() {
		f.First = markup(reservationSettleWarning+` <a href="%s">Repair it instead…</a>`, v.Form("repair", "id", t.ID, "branch", b.ID))
	} else if d == pendingCommit || d == pendingRollback {
		f.Lead += " " + reservationSettleWarning
	}
	if (branch{b}).Doubtful() {
		f.First = markup("Look up the Idempotency-Key <code>%s</code> at the provider first: an earlier attempt may have taken effect.",
			t.ID+"/"+b.ID+"/do")
	}
	return view{Title: title, Data: f}, nil
}
