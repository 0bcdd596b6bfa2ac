package console

import (
	"cmp"
	"context"
	"strconv"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

func previewReplicas(ctx context.Context, v *pageRequest) (view, error) {
	c, err := v.api.Cluster(ctx)
	if err != nil {
		return view{}, err
	}
	q := question{Name: "voters", Text: "How many voters should each shard have?"}
	for n := 1; n <= txn.MaxVoters; n += 2 {
		label := count(n, "voter", "voters")
		if n == c.Replicas {
			label += ", as now"
		}
		q.Answers = append(q.Answers, answer{strconv.Itoa(n), label, c.ForecastReplicas(n).Text})
	}
	return view{Title: "Set the number of voters", Data: &form{
		Lead: "A shard works as long as a majority of its voters are up.",
		Effects: []effect{
			countedEffect(len(c.Shards), "shard gains or loses", "shards gain or lose", "voters, one at a time and as far as there are nodes."),
		},
		Questions: []question{q}, Default: cmp.Or(v.Query.Get("to"), strconv.Itoa(c.Replicas)), Button: "Set voters",
	}}, nil
}

func setReplicas(ctx context.Context, v *pageRequest) (flash, error) {
	n, err := strconv.Atoi(v.Typed("voters"))
	if err != nil {
		return flash{}, reason.New(reason.InvalidField, "choose one", "the number of voters is missing")
	}
	after, err := v.api.SetReplicas(ctx, n)
	return flash{
		Text: "Each shard is meant to have " + count(n, "voter.", "voters."),
		More: cmp.Or(after.Warning, "The change continues in the background."), Critical: after.Warning != "",
	}, err
}
