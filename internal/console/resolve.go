package console

import (
	"context"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/wire"
)

var heldActions = question{Name: "after_commit", Text: "What about the actions that were to follow the commit?", Answers: []answer{
	{"run", "Run them", "The data is repaired, and the transaction stands."},
	{"drop", "Drop them", "The transaction is void, so they never run."},
}}

func (v *visit) hazardsToResolve(ctx context.Context) (wire.TransactionPage, error) {
	if v.Query.Has("id") {
		t, err := v.api.Transaction(ctx, v.Query.Get("id"))
		return wire.TransactionPage{Transactions: []wire.Transaction{t}}, err
	}
	return v.api.Transactions(ctx, wire.ListQuery{State: "hazard", Service: v.Query.Get("service"), PageSize: bulkSize})
}

func previewResolve(ctx context.Context, v *visit) (view, error) {
	list, err := v.hazardsToResolve(ctx)
	if err != nil {
		return view{}, err
	}
	var all, plain, holding, differing []string
	for _, t := range list.Transactions {
		has := func(state string) bool {
			return slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return b.State == state })
		}
		unchecked := slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return b.Settlement != nil && b.Resolution == "" && b.When != "after_commit" })
		switch {
		case has("held"):
			holding = append(holding, t.ID)
		case t.Hazard, unchecked:
			plain = append(plain, t.ID)
		default:
			continue
		}
		all = append(all, t.ID)
		if has("hazard") {
			differing = append(differing, t.ID)
		}
	}
	if len(all) == 0 {
		return nothingToDo("Nothing to resolve", "No hazard is open here.")
	}
	f := &form{
		Lead:   "Resolving records that you have checked the services' data and put it right. It repairs nothing itself.",
		Button: "Resolve " + count(len(all), "transaction", "transactions"), Final: true,
		Hidden: map[string]string{"plain": strings.Join(plain, " "), "holding": strings.Join(holding, " ")},
	}
	if list.NextPageToken != "" {
		f.Lead += moreThanFit
	}
	f.add(counted(len(all), "transaction leaves", "transactions leave", "the list of hazards. The payloads kept for the repair are no longer shown.").listing(all, idLink))
	if len(all) > 1 {
		f.Effects[0].Link = link("transactions", "state", "hazard", "service", v.Query.Get("service"))
	}
	f.add(counted(len(differing), "has", "have", "not ended as decided at some service. That data stays wrong unless you repair it.").withCare())
	f.add(counted(len(holding), "holds", "hold", "back actions that were to follow the commit.").withCare())
	if len(holding) > 0 {
		f.Questions = []question{heldActions}
	}
	return view{Title: f.Button, Data: f}, nil
}

func resolve(ctx context.Context, v *visit) (t told, err error) {
	holding, afterCommit := strings.Fields(v.Typed("holding")), ""
	if len(holding) > 0 {
		if afterCommit, err = v.answerTo(heldActions); err != nil {
			return t, err
		}
	}
	with := func(afterCommit string) func(string, string) error {
		return func(id, _ string) error {
			_, err := v.api.Resolve(ctx, id, wire.Resolution{Note: v.Typed("reason"), AfterCommit: afterCommit})
			return err
		}
	}
	n := v.forEach(ctx, strings.Fields(v.Typed("plain")), &t, with("")) + v.forEach(ctx, holding, &t, with(afterCommit))
	t.Text = "You resolved " + count(n, "transaction.", "transactions.")
	return t, nil
}
