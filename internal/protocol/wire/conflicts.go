package wire

import (
	"math/bits"
	"time"
)

// Conflicts stall a service only from these numbers on. Fewer are noise, or a short burst.
const (
	minConflictingBranches = 10
	minStalledSeconds      = 10
)

// Conflicts describes how a service's prepares and executes have ended within RecentWindow.
//
// A conflict is a call that the service could not finish because of other transactions, as after a lock timeout. A verdict
// is any other vote, or a refused execute. A successful execute is neither, because its branch may still meet a conflict.
type Conflicts struct {
	Branches int `json:"Branches,omitzero"` // that have met a conflict
	Verdicts int `json:"Verdicts,omitzero"`

	// Bit n is set if there was a conflict, or a verdict, n seconds ago. Ages need no agreement between the nodes' clocks.
	ConflictSeconds uint64 `json:"ConflictSeconds,omitzero"`
	VerdictSeconds  uint64 `json:"VerdictSeconds,omitzero"`

	// Error is the service's text for the latest conflict, and Latest is its time.
	Error  string    `json:"Error,omitzero"`
	Latest time.Time `json:"Latest,omitzero"`
}

// Stalling reports whether most branches end in conflicts that no transaction wins.
//
// The counts alone cannot show that. If 20 clients update one row optimistically, each round has 19 conflicts, but it also
// has a winner. So a second counts as stalled only if it has a conflict, and neither it nor an adjacent second has a verdict.
func (c *Conflicts) Stalling() bool {
	nearVerdict := c.VerdictSeconds | c.VerdictSeconds<<1 | c.VerdictSeconds>>1
	stalledSeconds := bits.OnesCount64(c.ConflictSeconds &^ nearVerdict)
	return c.Branches >= minConflictingBranches && c.Branches > c.Verdicts && stalledSeconds >= minStalledSeconds
}

// add merges a shard's counts. It ignores conflicts that predate the registration.
func (c *Conflicts) add(part *Conflicts, registered time.Time) {
	c.Verdicts += part.Verdicts
	c.VerdictSeconds |= part.VerdictSeconds
	if part.Latest.Before(registered) {
		return
	}
	c.Branches += part.Branches
	c.ConflictSeconds |= part.ConflictSeconds
	if part.Latest.After(c.Latest) {
		c.Latest, c.Error = part.Latest, part.Error
	}
}
