package console

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

var repairQuestion = question{Name: "repair", Text: "How should the reservation end?", Answers: []answer{
	{
		"retry", "Retry it with the current file",
		"Correct the agent's operations file first. Its confirm or cancel runs instead of the stored one.",
	},
	{"discard", "Discard it", "No statement runs. Correct the data by hand only if the next page says so, and then resolve the transaction."},
}}

const reservationSettleWarning = "Settling does not end a reservation: its confirm or cancel still runs once it can. " +
	"Discard it before you correct its data by hand."

func previewRepair(ctx context.Context, v *pageRequest) (view, error) {
	t, b, err := v.queriedBranch(ctx)
	if err != nil {
		return view{}, err
	}
	title := "Repair a reservation at " + b.Service
	if !t.Terminal() {
		return nothingToDo(title, "The transaction is not decided yet.")
	}
	f := &form{
		Lead:   "Use this for a reservation whose confirm or cancel keeps failing. The transaction's decision stands.",
		Button: "End this reservation", Final: true, Questions: []question{repairQuestion},
	}
	f.add(countedEffect(1, "reservation ends,", "", "and its keys are unlocked.").listing([]string{t.ID}, idLink))
	f.addPayload(t.ID, b)
	return view{Title: title, Data: f}, nil
}

func repair(ctx context.Context, v *pageRequest) (flash, error) {
	method, err := v.answerTo(repairQuestion)
	if err != nil {
		return flash{}, err
	}
	q := wire.Repair{ID: v.Query.Get("id"), Branch: v.Query.Get("branch"), Discard: method == "discard", Reason: v.Typed("reason")}
	r, err := v.api.RepairReservation(ctx, q)
	t := flash{Text: r.Result.Text(), ServiceError: r.Error, Critical: !r.Result.Fulfills(q.Discard)}
	if r.Result == wire.RepairRejected { // after an unknown result, the warning must stay: the service may recover by confirming
		t.WhileFailing = v.queriedService(&r.Transaction)
	}
	return t, err
}
