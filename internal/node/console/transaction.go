package console

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/node/search"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type transactionDetail struct {
	statusSummary
	Timeline timeline
	KeyRows  []keyRow
	Resolve  []button
	FreeKey  []button
	Parts    []branchDetail // failing branches and open hazards first
	Behind   int            // number of transactions that wait for this one, directly or indirectly
}

type branchDetail struct {
	branch
	Values  []branchValue
	Buttons []button
}

func readTransaction(ctx context.Context, v *pageRequest) (view, error) {
	id := v.Query.Get("id")
	switch {
	case search.IDSuffix(id) != "":
		return view{redirect: link("search", "q", id)}, nil
	case !search.FullID.MatchString(id):
		return view{}, reason.New(reason.InvalidID, "paste one id, its last 8 characters, an Idempotency-Key or a link",
			"%.60q is not a valid transaction id", id)
	}
	t, err := v.api.Transaction(ctx, id)
	if err != nil {
		return view{}, err
	}
	d := &transactionDetail{statusSummary: summarizeStatus(&t), Timeline: timelineOf(&t, v.Now), KeyRows: keyRows(&t)}
	d.Resolve = v.resolveButton(d.statusSummary)
	if t.KeyFreeable {
		d.FreeKey = v.offer("Free the key…", "free-key", "id", t.ID)
	}
	if t.Ended.IsZero() || t.Hazard {
		if w := forestOf(v.snapshot.Waits.Locks).byID[t.ID]; w != nil {
			d.Behind = w.Behind
		}
	}
	var healthy []branchDetail
	used := 0
	for i := range t.Branches {
		b := branchDetail{branch: branch{&t.Branches[i]}, Buttons: v.branchButtons(&t, branch{&t.Branches[i]})}
		add := func(name string, values ...[]byte) {
			if value := valueOf(name, &used, values...); value.Text != "" || value.Truncated {
				b.Values = append(b.Values, value)
			}
		}
		add("Payloads", b.Payloads...)
		add("Results", b.Results...)
		add("Result", b.Result)
		if b.Failing() || b.openHazard() || b.unchecked() {
			d.Parts = append(d.Parts, b)
		} else {
			healthy = append(healthy, b)
		}
	}
	d.Parts = slices.Concat(d.Parts, healthy)
	return view{Title: "Transaction " + idSuffix(t.ID), Data: d}, nil
}

func (v *pageRequest) resolveButton(s statusSummary) []button {
	if !s.resolvable() {
		return nil
	}
	return v.offer("Resolve…", "resolve", "id", s.ID)
}

func (v *pageRequest) branchButtons(t *wire.Transaction, b branch) (buttons []button) {
	add := func(applies bool, label, form string) {
		if applies {
			buttons = append(buttons, v.offer(label, form, "id", t.ID, "branch", b.ID)...)
		}
	}
	switch {
	case pendingKindOf(t, b.Branch) == pendingAction:
		delayed := b.State == wire.BranchWaiting && b.RetryAt.After(v.Now)
		add(b.AwaitsResponse(), "Retry now", "retry")
		add(b.expired(), "Republish…", "republish")
		add(delayed, "Cancel…", "drop")
		add(!delayed, "Drop…", "drop")
		add(true, "Settle manually…", "settle")
	case b.AwaitsResponse():
		buttons = v.offer("Retry now", "ask", "service", b.Service)
		add(b.StuckReservation(), "Repair…", "repair")
		add(t.Terminal() || t.OnePhase, "Settle manually…", "settle")
	case b.unchecked(): // settling does not end a reservation, whose confirm or cancel may keep failing
		add(b.Action == "" && v.failsToEndReservation(b.Service), "Repair…", "repair")
	}
	return buttons
}

func (v *pageRequest) failsToEndReservation(service string) bool {
	return slices.ContainsFunc(v.snapshot.Services, func(s wire.Service) bool {
		return s.Name == service && wire.IsReservationFailure(s.Health.LastError)
	})
}

func idSuffix(id string) string { return "…" + id[max(len(id)-8, 0):] }
