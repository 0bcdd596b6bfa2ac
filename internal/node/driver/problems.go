package driver

import (
	"cmp"
	"slices"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Limits on the problems in wire.Vitals.
const (
	maxProblemsOfKind   = 1000
	maxProblemInstances = 16 // the names of instances in one problem
)

// problems returns the problems that the periodic scan of services (the sweep) has found in their listings, and those
// that the probes of their instances have revealed.
func (d *Driver) problems(listed []problem.Problem) (all []problem.Problem) {
	counts := map[problem.Kind]int{}
	hasDisabled := map[string]bool{}
	add := func(p problem.Problem) {
		// The sweep calls only one instance of each service, so it misses the failing operations of the others. The first
		// report for each service counts.
		if p.Kind == problem.DisabledOperations {
			if hasDisabled[p.Service] {
				return
			}
			hasDisabled[p.Service] = true
		}
		if counts[p.Kind]++; counts[p.Kind] <= maxProblemsOfKind {
			all = append(all, p)
		}
	}
	for _, p := range listed {
		add(p)
	}
	for _, service := range (verifierHost{d}).Services() {
		for _, p := range d.files.problems(service) {
			add(p)
		}
	}
	return all
}

// problems returns the problems in the latest reports of a service's instances.
func (f *operationsFiles) problems(service *txn.Service) (all []problem.Problem) {
	unusable := problem.Problem{Kind: problem.UnusableFile, Service: service.Name}
	versions := problem.Problem{Kind: problem.DifferentStatements, Service: service.Name}
	off := problem.Problem{Kind: problem.LocalCommitsOff, Service: service.Name}
	var digests []string
	for _, instance := range service.EachInstance() {
		name := cmp.Or(instance.Instance, wire.Nameless)
		report := f.of(service.Generation, name)
		if len(report.Failing) > 0 {
			all = append(all, problem.Problem{
				Kind: problem.DisabledOperations, Service: service.Name, Instance: name,
				Count: report.FailingCount, Names: report.Failing, Error: report.FailingCause,
			})
		}
		if report.Error != "" {
			countInstance(&unusable, name, report.Error)
		}
		if report.Digest != "" && !slices.Contains(digests, report.Digest) {
			digests = append(digests, report.Digest)
			countInstance(&versions, name, "")
		}
		if report.localCommitsOff != "" {
			countInstance(&off, name, report.localCommitsOff)
		}
	}
	if unusable.Count > 0 {
		all = append(all, unusable)
	}
	if versions.Count > 1 {
		all = append(all, versions)
	}
	if off.Count > 0 {
		all = append(all, off)
	}
	return all
}

func countInstance(p *problem.Problem, name, cause string) {
	p.Count++
	p.Error = cmp.Or(p.Error, cause)
	if len(p.Names) < maxProblemInstances {
		p.Names = append(p.Names, name)
	}
}
