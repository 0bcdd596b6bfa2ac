package console

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func previewRelease(ctx context.Context, v *pageRequest) (view, error) {
	const title = "Release the cluster"
	c, err := v.api.Cluster(ctx)
	if err != nil {
		return view{}, err
	}
	if !c.Held {
		return nothingToDo(title, "The cluster is not paused.")
	}
	f := &form{
		Lead:   "The restored cluster starts calling services and accepting transactions. Timeouts restart from now.",
		First:  "Make sure that the old cluster has stopped, and cannot start again.",
		Button: "Release cluster", Final: true,
		Effects: []effect{countedEffect(len(c.Shards), "shard resumes", "shards resume", "work.")},
	}
	for _, kind := range []struct {
		state           wire.ListState
		one, many, text string
		warn            bool
	}{
		{wire.ListRestored, "restored transaction", "restored transactions", "may have ended differently in the old cluster.", true},
		{wire.ListInDoubt, "decision is", "decisions are", "sent to services again.", false},
		{wire.ListOutbox, "transaction has", "transactions have", "messages to send, which the old cluster may have sent already.", true},
	} {
		list, err := v.api.Transactions(ctx, wire.ListQuery{State: kind.state, PageSize: bulkSize})
		if err != nil {
			return view{}, err
		}
		e := countedEffect(len(list.Transactions), kind.one, kind.many, kind.text)
		e.Link, e.Warning = link("transactions", "state", kind.state), kind.warn
		if list.NextPageToken != "" {
			e.Text = "or more " + e.Text
		}
		f.add(e)
	}
	return view{Title: title, Data: f}, nil
}

func release(ctx context.Context, v *pageRequest) (flash, error) {
	_, err := v.api.ReleaseCluster(ctx)
	return flash{Text: "The cluster is released."}, err
}
