package driver

import (
	"context"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

// StillNeeded rejects a registration that omits an endpoint that some transaction still has to call.
// It may miss a transaction that begins during the check. Such a transaction loses nothing: it retries
// until the URL is registered again or its branch is settled.
func (l Lists) StillNeeded(ctx context.Context, spec *wire.ServiceSpec) error {
	old, err := l.Parts.ServicesAt(ctx, spec.Name)
	if err != nil || len(old) == 0 {
		return err
	}
	if (spec.Prepares() || !old[0].Prepares()) && !slices.ContainsFunc(old[0].Actions, func(a wire.Action) bool { return lacks(spec, a.Name, a.UndoURL != "") != "" }) {
		return nil
	}
	// Scan the states in the order in which transactions pass through them, so that none is missed.
	for _, state := range []string{"active", "preparing", "in_doubt", "outbox"} {
		q := wire.ListQuery{State: state, Service: spec.Name, PageSize: 1000}
		for more := true; more; more = q.PageToken != "" {
			page, err := l.Transactions(ctx, q)
			if err != nil {
				return err
			}
			for i := range page.Transactions {
				if err := misses(&page.Transactions[i], spec); err != nil {
					return err
				}
			}
			q.PageToken = page.NextPageToken
		}
	}
	return nil
}

// misses returns an error if the transaction could not end under the registration.
func misses(t *wire.Transaction, spec *wire.ServiceSpec) error {
	over := []string{"committed", "rolled_back", "read_only", "refused", "hazard", "not_contacted", "done", "undone", "dropped"}
	for i := range t.Branches {
		b := &t.Branches[i]
		if b.Service != spec.Name || t.Terminal() && slices.Contains(over, b.State) {
			continue
		}
		if what := lacks(spec, b.Action, b.When == "before_commit"); what != "" {
			err := reason.New(reason.StillNeeded, "keep it until the transaction's branch has ended, or settle that branch",
				"the registration omits %s, which branch %s of transaction %s still needs", what, b.ID, t.ID)
			err.Details = map[string]string{"service": spec.Name, "id": t.ID}
			return err
		}
	}
	return nil
}

// lacks describes what a registration is missing for the action, or for prepare if action is empty.
// It returns "" if nothing is missing.
func lacks(spec *wire.ServiceSpec, action string, undo bool) string {
	switch at := slices.IndexFunc(spec.Actions, func(a wire.Action) bool { return a.Name == action }); {
	case action == "" && !spec.Prepares():
		return `"http"`
	case action == "":
	case at < 0:
		return "action " + strconv.Quote(action)
	case undo && spec.Actions[at].UndoURL == "":
		return "the undo of action " + strconv.Quote(action)
	}
	return ""
}
