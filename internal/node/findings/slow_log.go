package findings

import (
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	minWrites   = 100         // with fewer writes, a single outlier sets the 99th percentile
	verySlowLog = time.Second // reported under any load
)

// hasSlowLog reports whether a node's log deserves a warning. The alert AssentLogSlow has the same thresholds.
func hasSlowLog(v *wire.Vitals) bool {
	// Clients wait for writes, so a slower disk completes fewer of them. The time spent writing makes up for that:
	// 20 writes of 400 ms count as 20 + 80. Otherwise the warning would disappear as the disk gets worse.
	load := v.LogWrites
	if v.SlowLogWrites > 1 {
		load += int(v.LogWriteTime / wire.SlowLogWrite)
	}
	return v.LogLatency > wire.SlowLogWrite && load >= minWrites || v.LogLatency > verySlowLog
}

func (s *Snapshot) logSlow(v *wire.Vitals) []Finding {
	if !hasSlowLog(v) {
		return nil
	}
	f := Finding{
		Kind: LogSlow, Severity: Warning, Subject: v.Name,
		Cause:       fmt.Sprintf("Node %s takes up to %d ms to write its log", v.Name, v.LogLatency.Milliseconds()),
		Affected:    []Affected{{Text: "Transactions that wait for its disk take longer, and hold their locks longer."}},
		NotAffected: "No decision is lost.",
		Outlook:     "This clears once the disk keeps up again.",
		Remedies:    []Remedy{{Case: "The disk is busy", Advice: "Move other work off it, or give the node a faster one."}},
	}
	if s.hasFastSuccessor(v.Member) {
		node := s.nodeArgument(v.Member, v.Name)
		f.Remedies = append(f.Remedies, Remedy{
			Case:    "Other nodes are faster",
			Advice:  "Move leadership to them.",
			Command: "assent cluster drain " + node,
			Action:  Drain,
			Target:  v.Member,
		})
	}
	return []Finding{f}
}

// hasFastSuccessor reports whether one of a slow member's shards has a voter with a fast disk. Otherwise a drain would
// cost a slow election, and gain nothing.
func (s *Snapshot) hasFastSuccessor(member string) bool {
	fast := func(voter string) bool {
		v := s.vitalsOf(voter)
		return isRunning(&v) && v.LogLatency <= wire.SlowLogWrite
	}
	return slices.ContainsFunc(s.Cluster.Shards, func(r wire.ShardReplicas) bool {
		return slices.Contains(r.Voters, member) && slices.ContainsFunc(r.Voters, fast)
	})
}
