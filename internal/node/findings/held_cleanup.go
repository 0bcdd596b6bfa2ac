package findings

import (
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// cleanupHeldAge ignores a transaction that is only a little older than the retention.
	cleanupHeldAge = time.Minute
	// manyHeldRecords is the number from which a held clean-up is a warning. Delayed messages are ordinary, so
	// it allows for one that holds back three transactions a second for a month.
	manyHeldRecords = 10_000_000
	// manyHeldMarkers is that number for a broker. A Kafka agent keeps its markers in memory, and has no room for more.
	manyHeldMarkers = 500_000
)

// cleanupsHeld reports the services that cannot delete old records, because an older transaction may still call them.
// In a grown cluster, the cause may also be a whole shard. A hold that names a service but no transaction is a pause.
func (s *Snapshot) cleanupsHeld() (all []Finding) {
	for i := range s.Services {
		v := &s.Services[i]
		held := &v.Health.Cleanup
		if held.Lag < cleanupHeldAge {
			continue
		}
		growth := fmt.Sprintf("%s keeps about %s that it no longer needs, and adds about %d a day.",
			v.Name, count(held.Records, "record"), held.RecordsPerDay)
		f := Finding{
			Kind: CleanupHeld, Severity: Notice, Subject: v.Name,
			Cause:       fmt.Sprintf("Transaction %s has held back the clean-up of %s for %s", held.Transaction, v.Name, FormatDuration(held.Lag)),
			Affected:    []Affected{{Text: growth}},
			NotAffected: "No transaction waits for the clean-up.",
			Outlook:     "The records are deleted once that transaction's work has ended.",
			Remedies:    heldCleanupRemedies(v),
		}
		switch {
		case held.Transaction != "":
		case held.WaitsAt != "":
			f.Cause = fmt.Sprintf("The clean-up of %s has been paused for %s, because its records may prove how a transaction has ended",
				v.Name, FormatDuration(held.Lag))
			f.Outlook = "It resumes once the recovery list no longer needs those records, or after seven days."
			f.Remedies = []Remedy{followRecoveryList, {
				Case: "The list is empty", Command: "assent service verify " + v.Name,
				Advice: "The clean-up also waits until Assent has verified a changed database server. Find out what prevents that.",
			}}
		default:
			f.Cause = fmt.Sprintf("Shard %d has held back the clean-up of %s for %s", held.Shard, v.Name, FormatDuration(held.Lag))
			f.Outlook = "The records are deleted once that shard's watermark follows the others again."
			f.Remedies = []Remedy{showClusterRemedy("The shard's watermark stands still",
				"Check that the shard has a leader that all nodes can reach, and that the nodes' clocks agree.")}
		}
		if held.Records >= manyHeldRecords || v.Broker != "" && held.Records >= manyHeldMarkers {
			f.Severity = Warning
		}
		all = append(all, f)
	}
	return all
}

func heldCleanupRemedies(v *wire.Service) []Remedy {
	held := &v.Health.Cleanup
	inspect := Remedy{
		Case: "It has unfinished work at " + held.WaitsAt, Advice: "Find out what it waits for. Unless that is a delay, fix the cause.",
		Command: "assent txn get " + held.Transaction, Action: ShowTransaction, Target: held.Transaction,
	}
	if held.WaitsAt == "" {
		inspect.Case, inspect.Advice = "It is still open", "It may yet call any service. Let its client or its check end it."
	}
	if held.WaitsAt == "" || held.WaitsAt == v.Name || v.OwnWatermark {
		return []Remedy{inspect}
	}
	advice := "A service without an SDK can register with own_watermark."
	if mayHaveAgent(v) {
		advice = "Upgrade the agent or SDK of all its instances, and remove those that have stopped. " + advice
	}
	return []Remedy{inspect, {
		Case:    v.Name + " should not wait for other services",
		Advice:  advice,
		Command: "assent service get " + v.Name, Action: ShowService, Target: v.Name,
	}}
}

// cleanupsHeldBy describes the other services whose clean-up waits for the unfinished work of a failing one.
func (s *Snapshot) cleanupsHeldBy(service string) []Affected {
	var names []string
	for i := range s.Services {
		if v := &s.Services[i]; v.Name != service && v.Health.Cleanup.WaitsAt == service {
			names = append(names, v.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []Affected{{Text: joinNames(names) + " cannot delete old records meanwhile, including those of other transactions."}}
}
