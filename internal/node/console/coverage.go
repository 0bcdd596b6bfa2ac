package console

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// shownGaps bounds the gaps that a page lists.
const shownGaps = 5

// coverage says which transactions a search can have missed.
type coverage struct {
	Off           bool
	Unavailable   bool // the history could not be read
	CompleteSince time.Time
	Gaps          []wire.Gap // the latest first
	OtherGaps     int        // not listed in Gaps
}

func coverageOf(c wire.Coverage) *coverage {
	gaps := slices.SortedFunc(slices.Values(c.Gaps), func(a, b wire.Gap) int {
		return cmp.Or(b.Until.Compare(a.Until), cmp.Compare(a.Shard, b.Shard))
	})
	shown := min(len(gaps), shownGaps)
	return &coverage{Off: c.Off, CompleteSince: c.CompleteSince, Gaps: gaps[:shown], OtherGaps: len(gaps) - shown}
}

// Incomplete reports whether a search can have missed a recent transaction.
func (c *coverage) Incomplete() bool { return c.Off || c.Unavailable || len(c.Gaps)+c.OtherGaps > 0 }

// CoverageOf returns the coverage that comes with the error for an id that the history lacks, or else nil.
func (*pageRequest) CoverageOf(err *reason.Error) *coverage {
	c := coverage{Off: err.Details["history"] == "off", Unavailable: err.Details["history"] == "unavailable"}
	c.CompleteSince, _ = time.Parse(time.RFC3339, err.Details["history_complete_since"]) // zero if absent
	c.OtherGaps, _ = strconv.Atoi(err.Details["history_gaps"])                           // likewise
	if err.Code != reason.IDExpired || !c.Incomplete() && c.CompleteSince.IsZero() {
		return nil
	}
	return &c
}
