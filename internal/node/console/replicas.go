package console

import (
	"cmp"
	"context"
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

func previewReplicas(ctx context.Context, v *pageRequest) (view, error) {
	c, err := v.api.Cluster(ctx)
	if err != nil {
		return view{}, err
	}
	return view{Title: "Set the number of voters", Data: &form{
		Lead: "Each shard is meant to have " + count(c.Replicas, "voter", "voters") + " now. " +
			"Three tolerate one failure, and five tolerate two. With one, the loss of a node loses its shards.",
		Effects: []effect{
			countedEffect(len(c.Shards), "shard gains or loses", "shards gain or lose", "voters, one at a time and as far as there are nodes."),
		},
		Fields: []field{{Name: "voters", Label: "Voters per shard", Value: cmp.Or(v.Query.Get("to"), strconv.Itoa(c.Replicas))}},
		Button: "Set voters",
	}}, nil
}

func setReplicas(ctx context.Context, v *pageRequest) (flash, error) {
	n, err := strconv.Atoi(v.Typed("voters"))
	if err != nil {
		return flash{}, reason.New(reason.InvalidField, "enter one such as 3", "%.40q is not a whole number", v.Typed("voters"))
	}
	_, err = v.api.SetReplicas(ctx, n)
	return flash{Text: "Each shard gets " + count(n, "voter.", "voters."), More: "The change continues in the background."}, err
}
