package console

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/wire"
)

const rollbackPatience = 10 * time.Second

// rollBackWithin limits the wait, which for a transaction in one phase lasts until its service answers.
func (v *visit) rollBackWithin(ctx context.Context, id string, wait time.Duration) (wire.Transaction, error) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return v.api.Rollback(ctx, id)
}

func previewRollback(ctx context.Context, v *visit) (view, error) {
	const title = "Roll back a transaction"
	t, err := v.api.Transaction(ctx, v.Query.Get("id"))
	if err != nil {
		return view{}, err
	}
	if t.Terminal() {
		return nothingToDo(title, "It is already %s, and a decision is final.", t.State)
	}
	f := &form{Lead: "It is not decided yet. Its client learns that it was aborted, and can try again.", Button: "Roll back", Final: true}
	if t.OnePhase && t.State == "preparing" {
		f.Lead = "Its only service has already been asked to commit. If it has done so, the transaction stays committed."
	}
	f.add(effect{N: 1, Text: "transaction is aborted."}.listing([]string{t.ID}, idLink))
	var services []string
	for i := range t.Branches {
		services = append(services, t.Branches[i].Service)
	}
	f.add(counted(len(services), "branch is", "branches are", "rolled back. Keys become free once their service confirms that.").listing(services, asCode))
	if v.snapshot != nil {
		_, waiters := heldBy(v.snapshot.Waits.Locks, map[string]bool{t.ID: true})
		f.add(counted(len(waiters), "transaction stops", "transactions stop", "waiting for it.").listing(waiters, idLink))
	}
	return view{Title: title, Data: f}, nil
}

func rollback(ctx context.Context, v *visit) (told, error) {
	// Rolling back an unknown id would record it as aborted.
	t, err := v.api.Transaction(ctx, v.Query.Get("id"))
	if err == nil {
		t, err = v.rollBackWithin(ctx, t.ID, rollbackPatience)
	}
	return told{Text: "The transaction is " + t.State + ".", More: t.ID}, err
}
