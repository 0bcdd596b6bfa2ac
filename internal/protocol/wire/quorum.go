package wire

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// ShardsThatNeed returns the number of shards in which the member votes, and whose other voters are too few for a quorum.
func (c *Cluster) ShardsThatNeed(member string) int { return c.shardsThatStop(member, isUp) }

func isUp(m *Member) bool { return m.State == MemberUp }

// shardsThatStop returns the number of shards in which the member votes, and in which too few other voters keep running.
func (c *Cluster) shardsThatStop(member string, keepsRunning func(*Member) bool) (n int) {
	for _, s := range c.Shards {
		others := 0
		for i := range c.Members {
			if m := &c.Members[i]; m.ID != member && keepsRunning(m) && slices.Contains(s.Voters, m.ID) {
				others++
			}
		}
		if slices.Contains(s.Voters, member) && others <= len(s.Voters)/2 {
			n++
		}
	}
	return n
}

// StopWarning says why the member must not be stopped now, or not together with the members that are drained or leaving, and
// so about to stop. It returns "" if every shard has a quorum without them.
func (c *Cluster) StopWarning(member string) string {
	name := member
	var down, stopping, why []string
	for _, m := range c.Members {
		switch {
		case m.ID == member:
			name = m.Name
		case m.State != MemberUp:
			down = append(down, m.Name+" is down")
		case m.Leaving:
			stopping, why = append(stopping, m.Name), append(why, m.Name+" is being removed.")
		case m.Draining:
			stopping, why = append(stopping, m.Name), append(why, m.Name+" is drained too.")
		}
	}
	if n := c.ShardsThatNeed(member); n > 0 {
		return fmt.Sprintf("The quorum needs %s, because %s. Stopping %s now stops %s, even after a drain.",
			name, cmp.Or(strings.Join(down, " and "), "there are too few voters"), name, c.describeShards(n))
	}
	if n := c.shardsThatStop(member, func(m *Member) bool { return isUp(m) && !m.Draining && !m.Leaving }); n > 0 {
		return fmt.Sprintf("%s Stopping %s as well as %s stops %s.",
			strings.Join(why, " "), name, strings.Join(stopping, " and "), c.describeShards(n))
	}
	return ""
}

func (c *Cluster) describeShards(n int) string {
	if n < len(c.Shards) {
		return fmt.Sprintf("%d of %d shards", n, len(c.Shards))
	}
	return "the cluster"
}
