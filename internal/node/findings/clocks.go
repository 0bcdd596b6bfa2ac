package findings

import (
	"slices"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxClockSkew is the difference at which one node starts to reject the ids of another. The nodes read their clocks for
// a snapshot within a second of each other, so the readings need no correction.
const maxClockSkew = time.Minute

// clocksDiffer reports the node whose clock is furthest from the median, if any two clocks differ by maxClockSkew.
func (s *Snapshot) clocksDiffer() []Finding {
	var nodes []*wire.Vitals
	for i := range s.Vitals {
		if v := &s.Vitals[i]; !v.Clock.IsZero() {
			nodes = append(nodes, v)
		}
	}
	if len(nodes) < 2 {
		return nil
	}
	slices.SortStableFunc(nodes, func(a, b *wire.Vitals) int { return a.Clock.Compare(b.Clock) })
	slowest, median, fastest := nodes[0], nodes[(len(nodes)-1)/2], nodes[len(nodes)-1]
	skew := fastest.Clock.Sub(slowest.Clock)
	if skew < maxClockSkew {
		return nil
	}
	outlier, direction, other := fastest, " ahead of ", slowest
	if median.Clock.Sub(slowest.Clock) > fastest.Clock.Sub(median.Clock) {
		outlier, direction, other = slowest, " behind ", fastest
	}
	return []Finding{{
		Kind: ClockWrong, Severity: Warning, Subject: outlier.Name,
		Cause: "Node " + outlier.Name + "'s clock is " + FormatDuration(skew.Round(time.Minute)) + direction + other.Name + "'s",
		Affected: []Affected{
			{Text: "After a leader change, delayed messages and sagas' timeouts can be early or late."},
			{Text: "A leader with a wrong clock can reject ids that have the correct time."},
		},
		NotAffected: "No decision is lost.",
		Outlook:     needsOperator,
		Remedies:    []Remedy{correctClockRemedy("A clock is not synchronized")},
	}}
}

// currentIDsExpired reports the shards that reject ids with their leader's own time.
func (s *Snapshot) currentIDsExpired() []Finding {
	var shards []string
	var longest time.Duration
	for i := range s.Vitals {
		for _, r := range s.Vitals[i].Shards {
			if r.IDsExpiredFor > 0 {
				shards = append(shards, strconv.Itoa(int(r.Shard)))
				longest = max(longest, r.IDsExpiredFor)
			}
		}
	}
	if len(shards) == 0 {
		return nil
	}
	return []Finding{{
		Kind: ClockWrong, Severity: Warning,
		Cause: plural(len(shards), "Shard ", "Shards ") + joinNames(shards) + plural(len(shards), " rejects", " reject") +
			" ids with the current time, because a node's clock was ahead or is behind",
		Affected:    []Affected{{Text: "A new transaction gets ID_EXPIRED if the application chooses its id."}},
		NotAffected: "Open transactions, and ids that a node, an SDK or the command line generates.",
		Outlook: "If the clocks are correct now, this clears on its own, in " + FormatDuration(longest) + " at the earliest. " +
			"A restart or a restore does not help.",
		Remedies: []Remedy{
			correctClockRemedy("A clock is behind"),
			{Case: "The clocks are correct", Advice: "Omit id from new requests, and set idempotency_key so that retries stay safe."},
		},
	}}
}

func correctClockRemedy(when string) Remedy {
	return Remedy{Case: when, Advice: "Check the time on each node's machine, and correct it with NTP. No restart is needed."}
}
