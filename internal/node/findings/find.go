package findings

import (
	"cmp"
	"slices"
)

const maxFindings = 200

var severityRank = map[Severity]int{Critical: 2, Warning: 1}

// find derives the findings from the snapshot. They are sorted by severity, then by the number of affected
// transactions, then by age.
func (s *Snapshot) find() []Finding {
	if s.Cluster.Removed {
		return []Finding{s.nodeRemoved()}
	}
	w := newWaits(s.Waits)
	all := s.serviceFindings(w) // must precede queueFindings, which skips the queues that these findings explain
	all = slices.Concat(all, s.queueFindings(w), s.instanceFindings(), s.agentsDown(), s.checksFailing(), s.checksStarved(),
		s.sweepFindings(), s.operationsDisabled(), s.operationsExposed(), s.rowsDisturbed(), s.streamsUnusable(),
		s.holdsOverdue(), s.holdsRowless(), s.hazardFindings(), s.restored(), s.endedByOldCluster(), s.clusterFindings(), s.nodeFindings())
	all = append(all, s.cleanupsHeld()...)
	all = append(all, s.databaseProblems()...)
	all = append(all, s.operationsFiles()...)
	all = append(all, s.zoneFindings()...)
	all = append(all, s.branchLimits()...)
	all = slices.Concat(all, s.localCommitsOff(), s.oversizedPools(), s.nodesCannotCall(), s.jointBranchesStuck(), s.fieldsDropped())
	all = s.withImpairedNodes(all)
	slices.SortStableFunc(all, func(a, b Finding) int {
		return cmp.Or(severityRank[b.Severity]-severityRank[a.Severity], b.TotalAffected()-a.TotalAffected(),
			cmp.Or(a.Since, s.At).Compare(cmp.Or(b.Since, s.At)))
	})
	all = append(s.pausedCluster(), all...) // listed first, because nothing progresses until the cluster is released
	s.deferUntilLed(all)
	return all
}

// Brief identifies a finding, without its text.
type Brief struct {
	Kind     Kind
	Severity Severity
	Subject  string
}

// shorten returns at most maxFindings, the last of which counts the omitted ones. It keeps the first finding of each
// kind, so that an outage of many services does not hide its cause.
func shorten(all []Finding) (listed []Finding) {
	if len(all) <= maxFindings {
		return all
	}
	unlisted := map[Kind]bool{}
	for i := range all {
		unlisted[all[i].Kind] = true
	}
	for _, f := range all {
		if unlisted[f.Kind] || len(listed)+len(unlisted) < maxFindings-1 {
			listed = append(listed, f)
			delete(unlisted, f.Kind)
		}
	}
	return append(listed, Finding{
		Kind: Incomplete, Severity: Notice, Subject: omittedSubject, Cause: count(len(all)-len(listed), "more finding") + " are not listed",
		Outlook: "They are of the same kinds as those above, and appear as those clear.",
		Remedies: []Remedy{
			{
				Case: "Many services are affected", Advice: "Look for a common cause, such as the network.",
				Command: "assent service list", Action: ShowServices,
			},
		},
	})
}

// Status returns the highest severity among the findings, or "ok" if there are none or only notices.
func (s *Snapshot) Status() string {
	if len(s.Findings) == 0 || s.Findings[0].Severity == Notice {
		return "ok"
	}
	return string(s.Findings[0].Severity)
}
