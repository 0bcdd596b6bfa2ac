package main

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

// laggingText lists the voters that lag, if there are any.
func laggingText(out io.Writer, c *rest.Cluster) {
	if !slices.ContainsFunc(c.Placement, func(p rest.ShardPlacement) bool { return len(p.Lagging) > 0 }) {
		return
	}
	fmt.Fprintln(out)
	w := table(out, "SHARD", "LAGGING VOTER", "BEHIND BY", "ENTRIES")
	for i := range c.Placement {
		p := &c.Placement[i]
		for _, v := range p.Lagging {
			row(w, fmt.Sprint(p.Shard), memberName(c, v.Member), (time.Duration(v.Seconds) * time.Second).String(), fmt.Sprint(v.Entries))
		}
	}
	_ = w.Flush() // writes to a buffer, so it cannot fail
}
