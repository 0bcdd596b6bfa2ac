package findings

import (
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// rateLimitedWarning is the share of calls with a 429 from which they are a warning.
const rateLimitedWarning = 0.1

// recentCallFindings reports the problems of a service that its successful calls would otherwise hide.
func (s *Snapshot) recentCallFindings(v *wire.Service) []Finding {
	switch recent := &v.Health.Recent; {
	case s.Cluster.Held:
	case recent.PreparesFailing():
		return []Finding{preparesFailing(v)}
	case recent.Conflicts.Stalling():
		return []Finding{callsConflicting(v)}
	case recent.RateLimitedShare() > 0:
		return []Finding{rateLimited(v)}
	}
	return nil
}

// preparesFailing returns the finding for a service that takes no new work, even if its rollbacks succeed.
func preparesFailing(v *wire.Service) Finding {
	recent, name := &v.Health.Recent, v.Name
	f := Finding{
		Kind: PreparesFailing, Severity: Warning, Subject: name, LastError: recent.PrepareError,
		Cause:       name + " has accepted no new work in the last minute",
		Affected:    []Affected{{Text: fmt.Sprintf("It failed to prepare %d transactions. They abort at their timeout.", recent.FailedPrepares)}},
		NotAffected: "Transactions that do not use " + name + " still complete. No decision is lost.",
		Outlook:     "This clears when it votes on a prepare, or after a minute without new transactions.",
	}
	for _, r := range remediesFor(v, recent.PrepareCause, recent.PrepareError) {
		if r.Action == Wake { // no call may be left to retry
			r = Remedy{Case: r.Case, Advice: r.Advice}
		}
		f.Remedies = append(f.Remedies, r)
	}
	if wire.CauseOf(recent.PrepareCause, f.LastError) != failure.RateLimited {
		f.Remedies = append(f.Remedies, Remedy{
			Case: "New transactions still fail", Advice: "Fix the cause that the last error names. The service's log may have more.",
			Command: "assent service get " + name, Action: ShowService, Target: name,
		})
	}
	return f
}

// callsConflicting returns the finding for a service at which transactions keep meeting conflicts that none of them wins.
func callsConflicting(v *wire.Service) Finding {
	conflicts, name := &v.Health.Recent.Conflicts, v.Name
	return Finding{
		Kind: CallsConflicting, Severity: Warning, Subject: name, LastError: conflicts.Error,
		Cause: "Most transactions at " + name + " end in conflicts",
		Affected: []Affected{{Text: fmt.Sprintf(
			"In the last minute, it reported a conflict for %d transactions, and accepted or refused %d. Retries keep failing.",
			conflicts.Branches, conflicts.Verdicts)}},
		NotAffected: "No decision is lost.",
		Outlook:     "This clears when most transactions succeed again, or a minute after the conflicts end.",
		Remedies: []Remedy{
			{
				Case: "Transactions insert a row, and then update the parent that its foreign key refers to",
				Advice: "Add the parent's key, in the mode exclusive, to the locks of the operation that inserts. " +
					"On MySQL and MariaDB, the insert takes a shared lock on the parent's row.",
				Command: "assent txn list --service " + name + " --state aborted",
				Filter:  Filter{List: Transactions, Service: name, State: wire.ListAborted},
			},
			{Case: "Other operations use the same rows", Advice: "Make them lock the same key, exclusively if they write."},
			{Case: "Another session holds a lock in its database", Advice: "End that session's transaction."},
			{Case: "The last error names a statement timeout or a limit", Advice: "Make the statement faster, or raise that limit."},
		},
	}
}

// rateLimited returns the finding for a service that responds to some calls with 429.
func rateLimited(v *wire.Service) Finding {
	recent, name := &v.Health.Recent, v.Name
	f := Finding{
		Kind: RateLimited, Severity: Notice, Subject: name,
		Cause: name + " responds with " + v.RateLimitStatus() + " (too many requests)",
		Affected: []Affected{{Text: fmt.Sprintf(
			"It rejected %d of %d calls in the last minute. Transactions wait for the retries, and may time out.",
			recent.RateLimited, recent.Calls)}},
		NotAffected: "No decision is lost.",
		Outlook:     "Assent retries those calls. This clears a minute after the rejections end.",
		Remedies: []Remedy{
			rateRemedy(v),
			{Case: "It limits only some customers", Advice: "Slow those clients down. A declared rate would slow all of them."},
		},
	}
	if recent.RateLimitedShare() >= rateLimitedWarning {
		f.Severity = Warning
	}
	return f
}
