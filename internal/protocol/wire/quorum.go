package wire

import (
	"fmt"
	"slices"
	"strings"
)

// ShardsThatNeed returns the number of shards in which the member votes, and whose other voters are too few for a quorum.
// A voter that is being removed does not count, because its state does not say whether it is up.
func (c *Cluster) ShardsThatNeed(member string) (n int) {
	for _, s := range c.Shards {
		others := 0
		for _, m := range c.Members {
			if m.ID != member && m.State == MemberUp && slices.Contains(s.Voters, m.ID) {
				others++
			}
		}
		if slices.Contains(s.Voters, member) && others <= len(s.Voters)/2 {
			n++
		}
	}
	return n
}

// StopWarning says why the member must not be stopped now, or returns "" if every shard has a quorum without it.
func (c *Cluster) StopWarning(member string) string {
	needed := c.ShardsThatNeed(member)
	if needed == 0 {
		return ""
	}
	name, absent := member, []string{}
	for _, m := range c.Members {
		if m.ID == member {
			name = m.Name
		} else if m.State != MemberUp {
			absent = append(absent, m.Name+" is "+string(m.State))
		}
	}
	cause := "there are too few voters"
	if len(absent) > 0 {
		cause = strings.Join(absent, " and ")
	}
	effect := "the cluster"
	if needed < len(c.Shards) {
		effect = fmt.Sprintf("%d of %d shards", needed, len(c.Shards))
	}
	return fmt.Sprintf("The quorum needs %s, because %s. Stopping %s now stops %s, even after a drain.", name, cause, name, effect)
}
