package sweep

import (
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Limits on what is kept of a service's disabled operations.
const (
	maxDisabledNames = 16
	maxNameBytes     = 128
)

// recordDisabled keeps the problems that a service reports on a page of its listing: disabled, unsafe and exposed
// operations, incidents, overdue and rowless holds, starved checks, and a failing clean-up.
func (s *Sweeper) recordDisabled(service Service, page *rm.Listing) {
	disabled, unsafe := summarize(service.Name, page.Disabled), summarize(service.Name, page.Unsafe)
	exposed, incidents := summarize(service.Name, page.Exposed), summarize(service.Name, page.Incidents)
	overdue, rowless := summarize(service.Name, page.OverdueHolds), summarize(service.Name, page.RowlessHolds)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.services[service.Name]; e != nil && e.service.Generation == service.Generation {
		e.disabled, e.unsafe, e.exposed, e.incidents, e.overdue = disabled, unsafe, exposed, incidents, overdue
		e.rowless, e.starved = rowless, page.ChecksStarved
		e.cleanup = cleanupError(service.Name, page.Cleanup)
	}
}

// cleanupError converts a service's clean-up failure for the sweep's report. It returns the zero value if the clean-up
// works.
func cleanupError(service string, f cleanup.Failure) wire.SweepError {
	if f.AgeMs <= 0 {
		return wire.SweepError{}
	}
	now := time.Now().UnixMilli()
	return wire.SweepError{Service: service, Error: rm.Printable(f.Error, rm.MaxReasonBytes), Since: time.UnixMilli(now - min(f.AgeMs, now))}
}

// summarize condenses causes, which maps the names of operations to their problems. The summary has the number of
// names, the first maxDisabledNames names in sorted order, and the cause for the first name.
func summarize(service string, causes map[string]string) wire.DisabledOperations {
	summary := wire.DisabledOperations{Service: service, Count: len(causes)}
	for i, name := range slices.Sorted(maps.Keys(causes))[:min(len(causes), maxDisabledNames)] {
		summary.Names = append(summary.Names, rm.Printable(name, maxNameBytes))
		if i == 0 {
			summary.Error = rm.Printable(causes[name], rm.MaxReasonBytes)
		}
	}
	return summary
}

// withSummary adds a summary to a report's list, unless it is empty or the list is full.
func withSummary(list []wire.DisabledOperations, summary wire.DisabledOperations) []wire.DisabledOperations {
	if summary.Count == 0 || len(list) >= maxReported {
		return list
	}
	return append(list, summary)
}
