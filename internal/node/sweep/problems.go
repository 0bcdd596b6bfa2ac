package sweep

import (
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Limits on what is kept of a service's problem.
const (
	maxProblemNames = 16
	maxNameBytes    = 128
)

// recordProblems keeps what a service reports on a page of its listing: its problems, starved checks, and a failing clean-up.
func (s *Sweeper) recordProblems(service Service, page *rm.Listing) {
	var problems []problem.Problem
	page.Problems.Each(func(kind problem.Kind, causes map[string]string) {
		if len(causes) > 0 {
			problems = append(problems, summarize(kind, service.Name, causes))
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.services[service.Name]; e != nil && e.service.Generation == service.Generation {
		e.problems, e.starved, e.cleanup = problems, page.ChecksStarved, cleanupError(service.Name, page.Cleanup)
	}
}

// isUrgent reports whether a problem makes transactions abort, so that its service is swept more often.
func isUrgent(p problem.Problem) bool {
	return p.Kind == problem.DisabledOperations || p.Kind == problem.UnusableStreams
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

// summarize condenses causes, which maps the names of the affected things to their causes. The summary has the number of
// names, the first maxProblemNames names in sorted order, and the cause for the first name.
func summarize(kind problem.Kind, service string, causes map[string]string) problem.Problem {
	summary := problem.Problem{Kind: kind, Service: service, Count: len(causes)}
	for i, name := range slices.Sorted(maps.Keys(causes))[:min(len(causes), maxProblemNames)] {
		summary.Names = append(summary.Names, rm.Printable(name, maxNameBytes))
		if i == 0 {
			summary.Error = rm.Printable(causes[name], rm.MaxReasonBytes)
		}
	}
	return summary
}
