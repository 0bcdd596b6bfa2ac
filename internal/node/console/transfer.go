package console

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// nextLeader returns the shard that the query names, and a question that offers its possible new leaders.
func (v *pageRequest) nextLeader(ctx context.Context) (shard uint32, q question, err error) {
	c, err := v.api.Cluster(ctx)
	if err != nil {
		return 0, q, err
	}
	leads := map[string]int{}
	for _, s := range c.Shards {
		leads[s.Leader]++
	}
	for _, s := range c.Shards {
		if strconv.Itoa(int(s.Shard)) == v.Query.Get("shard") {
			q = question{Name: "to", Text: "Which node should lead it?"}
			for _, m := range successors(&c, &s) {
				q.Answers = append(q.Answers, answer{m.ID, m.Name, "Leads " + count(leads[m.ID], "shard", "shards") + " now."})
			}
			return s.Shard, q, nil
		}
	}
	return 0, q, reason.New(reason.NotFound, "choose one on the Cluster page", "the cluster has no shard %.20q", v.Query.Get("shard"))
}

func previewTransfer(ctx context.Context, v *pageRequest) (view, error) {
	shard, q, err := v.nextLeader(ctx)
	if err != nil {
		return view{}, err
	}
	title := fmt.Sprintf("Transfer leadership of shard %d", shard)
	if len(q.Answers) == 0 {
		return nothingToDo(title, "No other node can lead it now. A new leader must have a replica, be up and not be drained.")
	}
	return view{Title: title, Data: &form{
		Lead:      "The cluster may transfer leadership again to balance the load. To keep a node from leading any shard, drain it.",
		Effects:   []effect{{N: 1, Text: "shard pauses briefly. Its open transactions continue on the new leader."}},
		Questions: []question{q}, Button: "Transfer leadership",
	}}, nil
}

func transfer(ctx context.Context, v *pageRequest) (flash, error) {
	shard, q, err := v.nextLeader(ctx)
	if err != nil {
		return flash{}, err
	}
	to, err := v.answerTo(q)
	if err != nil {
		return flash{}, err
	}
	after, err := v.api.TransferShard(ctx, shard, to)
	name, _, _ := strings.Cut(to, "@")
	return flash{Text: strings.TrimSpace(fmt.Sprintf("Leadership of shard %d is transferred to %s. %s", shard, name, after.Warning))}, err
}
