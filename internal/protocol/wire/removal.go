package wire

import (
	"fmt"
	"strings"
)

// RemovalForecast is what the removal of a member leaves of the cluster.
type RemovalForecast struct {
	Weakens bool   // the shards end up with fewer voters than they are meant to have
	Text    string // the voters that remain, and the failures that the cluster then survives
}

// ForecastRemoval predicts the state after the member, and all that are already leaving, have been removed. It follows
// the balancer's rule: a shard keeps as many voters as there are nodes for, but does not grow to an even number.
func (c *Cluster) ForecastRemoval(member string) RemovalForecast {
	staying, down := 0, []string{}
	for _, m := range c.Members {
		if m.ID == member || m.State == MemberLeaving {
			continue
		}
		staying++
		if m.State != MemberUp {
			down = append(down, m.Name)
		}
	}
	if staying == 0 {
		return RemovalForecast{Weakens: true, Text: "No other node would remain, so this node cannot be removed."}
	}
	voters := min(c.Replicas, staying)
	for _, s := range c.Shards {
		if voters%2 == 0 && len(s.Voters) > 0 && len(s.Voters) < voters {
			voters--
		}
	}
	f := RemovalForecast{Weakens: voters < c.Replicas}
	f.Text = "After the removal, each shard has " + countVoters(voters)
	if f.Weakens {
		f.Text = fmt.Sprintf("After the removal, shards have only %d of %d voters", voters, c.Replicas)
	}
	f.Text += ". " + describeTolerance(voters)
	if len(down) > 0 {
		f.Text += " The removal may have to wait for nodes that are down: " + strings.Join(down, ", ") + "."
	}
	return f
}

func describeTolerance(voters int) string {
	switch voters {
	case 1:
		return "The cluster then survives no failure: a shard stops with its node, and is lost with that node's disk."
	case 2:
		return "The cluster then survives no failure: it stops if either voter fails or restarts."
	}
	return "The cluster then survives the failure of " + countVoters((voters-1)/2) + "."
}

func countVoters(n int) string {
	if n == 1 {
		return "1 voter"
	}
	return fmt.Sprintf("%d voters", n)
}
