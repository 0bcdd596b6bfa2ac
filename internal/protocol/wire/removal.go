package wire

import (
	"fmt"
	"strings"
)

// Forecast is what the removal of a member, or another number of voters, leaves of the cluster.
type Forecast struct {
	Weakens bool   // the shards end up with fewer voters than they are meant to have, or than they had
	Text    string // the voters that remain, and the failures that the cluster then survives
}

// ForecastRemoval predicts the state after the member, and all that are already leaving, have been removed.
func (c *Cluster) ForecastRemoval(member string) Forecast {
	staying, down := c.staying(member)
	if staying == 0 {
		return Forecast{Weakens: true, Text: "No other node would remain, so this node cannot be removed."}
	}
	voters := c.votersWith(c.Replicas, staying)
	f := Forecast{Weakens: voters < c.Replicas}
	f.Text = "After the removal, each shard has " + countOf(voters, "voter")
	if f.Weakens {
		f.Text = fmt.Sprintf("After the removal, shards have only %d of %d voters", voters, c.Replicas)
	}
	f.Text += ". " + describeTolerance(voters)
	if len(down) > 0 {
		f.Text += " The removal may have to wait for nodes that are down: " + strings.Join(down, ", ") + "."
	}
	return f
}

// ForecastReplicas predicts the state after the target number of voters per shard has been set to replicas.
func (c *Cluster) ForecastReplicas(replicas int) Forecast {
	staying, down := c.staying("")
	voters := c.votersWith(replicas, staying)
	f := Forecast{Weakens: voters < replicas || voters < c.votersWith(c.Replicas, staying), Text: describeTolerance(voters)}
	if missing := replicas - staying; missing > 0 {
		f.Text = fmt.Sprintf("Shards get only %d of %d voters. %s Add %s for the rest.", voters, replicas, f.Text, countOf(missing, "node"))
	}
	if len(down) > 0 && replicas != c.Replicas {
		f.Text += " The change may have to wait for nodes that are down: " + strings.Join(down, ", ") + "."
	}
	return f
}

// staying counts the members that are not leaving, except one, and names those of them that are down.
func (c *Cluster) staying(except string) (n int, down []string) {
	for _, m := range c.Members {
		if m.ID == except || m.Leaving {
			continue
		}
		n++
		if m.State != MemberUp {
			down = append(down, m.Name)
		}
	}
	return n, down
}

// votersWith follows the balancer's rule: a shard keeps as many voters as there are nodes for, but does not grow to an even number.
func (c *Cluster) votersWith(replicas, nodes int) int {
	voters := min(replicas, nodes)
	for _, s := range c.Shards {
		if voters%2 == 0 && len(s.Voters) > 0 && len(s.Voters) < voters {
			voters--
		}
	}
	return voters
}

func describeTolerance(voters int) string {
	switch voters {
	case 1:
		return "The cluster then survives no failure: a shard stops with its node, and is lost with that node's disk."
	case 2:
		return "The cluster then survives no failure: it stops if either voter fails or restarts."
	}
	return "The cluster then survives the failure of " + countOf((voters-1)/2, "voter") + "."
}

func countOf(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
