package findings

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	maxNamedOrphans = 5
	sweepFailureAge = time.Minute // a listing that has failed for this long has been retried several times

	// cleanupFailureAge ignores a failover or a migration. It also exceeds the time until the next listing shows a recovery.
	cleanupFailureAge = 10 * time.Minute
)

// orphanCauses maps each cause to the text that follows an orphan's name, and to its remedy. The recovery list has the advice
// for the causes that have none here.
var orphanCauses = map[string]struct{ text, when, advice string }{
	wire.OrphanCommitted: {text: "belongs to a committed transaction."},
	wire.OrphanExpired:   {text: "belongs to a transaction whose outcome is no longer known."},
	wire.OrphanRestored:  {text: "belongs to a restored transaction that the old cluster may have committed."},
	wire.OrphanUnrecorded: {
		text: "is missing from the log, so the data directory may be an older copy. Its transaction may have committed.",
	},
	wire.OrphanOtherCluster: {
		"was prepared by another cluster.", "Another cluster prepared it",
		"Get the outcome from that cluster. If that cluster is gone, compare the data and commit or roll back the branch at the service.",
	},
	wire.OrphanUnnamedCluster: {
		"does not identify its cluster.", "Its cluster is unknown",
		"Find out which cluster prepared it, and apply that cluster's decision at the service.",
	},
	wire.OrphanOtherService: {
		"is another service's branch of an aborted transaction.", "It belongs to another service",
		"Roll it back at the service that prepared it.",
	},
	wire.OrphanRollbackFailed: {
		"belongs to an aborted transaction, but its rollback fails.", "Its rollback fails",
		"Fix the error, or roll the branch back at the service.",
	},
	wire.OrphanMarked:        {text: "belongs to a local transaction that has committed."},
	wire.OrphanMarkForgotten: {text: "has a mark that cannot be verified, or may have been cleaned up."},
	wire.OrphanMarkLost:      {text: "belongs to a transaction whose local commit is lost."},
	wire.OrphanMarkOpen: {
		"waits for a local transaction that is still open.", "Its local transaction is open",
		"End that session in the deciding database. Assent then checks the branch again.",
	},
	wire.OrphanUnchecked: {
		"waits for a database that cannot be checked.", "Its deciding database cannot be checked",
		"Make sure that this database and its agent work. Assent then checks the branch again. " +
			"If the database is lost, choose the outcome with --force.",
	},
}

// sweepFindings reports what the sweep found. Only the leader of shard 0 sweeps, but two nodes may report
// the same service during a change of leader.
func (s *Snapshot) sweepFindings() (all []Finding) {
	orphaned, unread := map[string]*wire.Vitals{}, map[string]wire.SweepError{}
	unverified, uncleaned := map[string]wire.SweepError{}, map[string]wire.SweepError{}
	for i := range s.Vitals {
		v := &s.Vitals[i]
		for service, n := range v.OrphanCounts {
			if n > 0 {
				orphaned[service] = v
			}
		}
		for _, e := range v.VerifyErrors {
			unverified[e.Service] = e
		}
		for _, e := range v.SweepErrors {
			unread[e.Service] = e
		}
		for _, e := range v.CleanupErrors {
			uncleaned[e.Service] = e
		}
	}
	for i := range s.Services { // a service that is down has its own finding
		if v := &s.Services[i]; len(unread)+len(unverified)+len(uncleaned) > 0 && failingCalls(&v.Health) {
			delete(unread, v.Name)
			delete(unverified, v.Name)
			delete(uncleaned, v.Name)
		}
	}
	for _, service := range slices.Sorted(maps.Keys(orphaned)) {
		all = append(all, s.orphans(service, orphaned[service]))
	}
	for _, service := range slices.Sorted(maps.Keys(unread)) {
		if e := unread[service]; s.At.Sub(e.Since) >= sweepFailureAge {
			all = append(all, s.sweepFailing(e))
			delete(unverified, service)
		}
	}
	for _, service := range slices.Sorted(maps.Keys(unverified)) {
		all = append(all, s.verifyFailing(unverified[service]))
	}
	for _, service := range slices.Sorted(maps.Keys(uncleaned)) {
		if e := uncleaned[service]; s.At.Sub(e.Since) >= cleanupFailureAge {
			all = append(all, s.cleanupFailing(e))
		}
	}
	return all
}

func (s *Snapshot) orphans(service string, v *wire.Vitals) Finding {
	n := v.OrphanCounts[service]
	f := Finding{
		Kind: Orphan, Severity: Critical, Subject: service, Outlook: "They stay prepared until you commit them or roll them back.",
		Cause:    fmt.Sprintf("%s holds %d prepared %s that Assent cannot finish", service, n, plural(n, "branch", "branches")),
		Affected: []Affected{{Text: orphanEffect(service, v.Orphans)}},
	}
	named := 0
	for _, o := range v.Orphans {
		if o.Service != service {
			continue
		}
		if !o.Since.IsZero() && (f.Since.IsZero() || o.Since.Before(f.Since)) {
			f.Since = o.Since
		}
		if f.LastError == "" {
			f.LastError = o.Error
		}
		cause, known := orphanCauses[o.Cause]
		if !known { // a cause added in a later version
			cause.text = "is an orphan: " + o.Cause + "."
		}
		if named < maxNamedOrphans {
			named++
			text := fmt.Sprintf("Branch %s/%d %s", o.Transaction, o.Branch, cause.text)
			if o.DecidedBy != "" {
				text += " The deciding service is " + o.DecidedBy + "."
			}
			f.Affected = append(f.Affected, Affected{Text: text})
		}
		remedy := Remedy{Case: cause.when, Advice: cause.advice}
		if cause.advice == "" {
			remedy = followRecoveryList
		}
		if !slices.Contains(f.Remedies, remedy) {
			f.Remedies = append(f.Remedies, remedy)
		}
	}
	if n > named {
		f.Affected = append(f.Affected, Affected{Text: fmt.Sprintf("The service's in-doubt listing has %d more.", n-named)})
	}
	if !s.lacksAgent(service) {
		f.Remedies = append(f.Remedies, Remedy{
			Case: "You have to end one directly in its database", Command: "assent agent finish --kind KIND --dsn-file FILE --dsn-ca FILE",
			Advice: "Run this with the agent's own files, and without --dsn-ca if the agent has none. It lists the prepared branches. " +
				"Add --commit ID/BRANCH or --rollback ID/BRANCH to finish one.",
		})
	}
	f.Remedies = append(f.Remedies, wakeRemedy(service, "You have finished them", "Sweep the service again."))
	return f
}

// orphanEffect promises locks only if the service reports them for every orphan.
func orphanEffect(service string, orphans []wire.Orphan) string {
	if slices.ContainsFunc(orphans, func(o wire.Orphan) bool { return o.Service == service && !o.HoldsLocks }) {
		return "Orphaned reservations hold no locks, so other transactions can change their data: " +
			"keep clients away until you have finished them. " +
			"Other kinds of branches may block work on their data."
	}
	return "Prepared branches keep their locks at the service, so other work on that data waits or fails."
}

func (s *Snapshot) sweepFailing(e wire.SweepError) Finding {
	return Finding{
		Kind: SweepFailing, Severity: Warning, Subject: e.Service, Since: e.Since, LastError: e.Error,
		Cause:       "The prepared branches of " + e.Service + " could not be listed for " + s.age(e.Since),
		Affected:    []Affected{{Text: "A branch that stays prepared there is neither rolled back nor reported."}},
		NotAffected: "Transactions do not depend on the listing.", Outlook: "Assent retries at least every five minutes.",
		Remedies: []Remedy{
			wakeRemedy(e.Service, "The listing fails",
				"Check that the service is running and that its http.in_doubt URL and signing key are correct. Then sweep it again."),
		},
	}
}

func (s *Snapshot) cleanupFailing(e wire.SweepError) Finding {
	return Finding{
		Kind: CleanupFailing, Severity: Warning, Subject: e.Service, Since: e.Since, LastError: e.Error,
		Cause:       e.Service + " has failed to delete old records for " + s.age(e.Since),
		Affected:    []Affected{{Text: "Its database grows with every transaction."}},
		NotAffected: "No transaction waits for the clean-up.",
		Outlook:     "The service retries within 30 seconds or with its next calls, and continues where it stopped.",
		Remedies: []Remedy{
			{Case: "The error names a privilege", Advice: "Let the service's database user update and delete the rows of Assent's tables."},
			{Case: "It is a timeout", Advice: "End the session that locks those rows, or bring back the synchronous standby."},
			{Case: "It cannot list another service's branches", Advice: "Start that service's agent, or upgrade it."},
			{Case: "It comes from Kafka", Advice: "Let the agent write to its marker topic."},
			wakeRemedy(e.Service, "You have fixed the cause", "Wait for the retry, and then have Assent look again."),
		},
	}
}
