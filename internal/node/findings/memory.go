package findings

import (
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Percentages of the memory budget. The critical ones are just below those at which leaders reject work, because
// the use then hovers around those.
const (
	unfinishedWarning  = 50
	unfinishedCritical = 70
	totalCritical      = 95
)

// memoryLow ignores retained outcomes until the budget is nearly used, because they normally make room for new work.
func memoryLow(v *wire.Vitals) []Finding {
	budget, use := v.Memory.Budget, v.Memory.Use
	if budget == 0 {
		return nil
	}
	unfinished := 100 * (use.Open + use.Outbox) / budget
	total := 100 * (use.Open + use.Outbox + use.Retained) / budget
	size := func(bytes int64) string { return formatBytes(uint64(bytes)) }
	f := Finding{
		Kind: MemoryLow, Severity: Critical, Subject: v.Name,
		Cause:       fmt.Sprintf("Node %s has used %d%% of its memory budget of %s", v.Name, total, size(budget)),
		NotAffected: "Accepted transactions and messages continue.", Outlook: "This clears as transactions end and messages are delivered.",
	}
	var effect string
	switch {
	case total >= totalCritical:
		effect = "Its shards are rejecting all new work, or are about to."
	case unfinished >= unfinishedCritical:
		effect = "Its shards are rejecting new work for the services with the largest backlogs, or are about to."
	case unfinished >= unfinishedWarning:
		f.Severity = Warning
		effect = "If the backlogs keep growing, its shards will reject new work for the services with the largest."
	default:
		return nil
	}
	f.Affected = []Affected{
		{Text: effect},
		{
			Text: fmt.Sprintf("Outboxes hold %s, open transactions %s, and retained outcomes %s.",
				size(use.Outbox), size(use.Open), size(use.Retained)),
		},
	}
	f.Remedies = []Remedy{
		{
			Case: "A service is down or slow", Advice: "Find the one with the backlog, and repair it.",
			Command: "assent service list", Action: ShowServices,
		},
		{
			Case:   "The load has increased",
			Advice: "Restart the nodes one at a time with more memory. This one's limit is " + size(v.Memory.Limit) + ".",
		},
	}
	if v.History != nil && v.History.Off && v.History.KeysInUse {
		f.Remedies = append(f.Remedies, Remedy{
			Case:   "Outcomes are retained for their idempotency keys",
			Advice: "Enable --history, so that they can move to disk.",
		})
	}
	return []Finding{f}
}
