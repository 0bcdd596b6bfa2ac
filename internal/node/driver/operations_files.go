package driver

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// fileReportLifetime is how long an instance's report on its operations file stays valid. It covers several rounds
	// of probes, even if an instance that hangs delays each round.
	fileReportLifetime = 2 * time.Minute

	maxDigestBytes        = 64
	maxOperationNameBytes = 128
)

// operationsFiles keeps the latest report of each agent instance: the state of the file that defines its operations,
// why it has disabled local commits, if it has, and its pool. The reports arrive in the responses to the probes of package
// lostcommits.
type operationsFiles struct {
	mu      sync.Mutex
	reports map[fileOwner]fileReport
	pruned  time.Time
}

type fileOwner struct {
	generation uint64 // identifies the service, because no two services have the same generation
	instance   string
}

type fileReport struct {
	evidence.OperationsFile
	localCommitsOff string
	pool            evidence.Pool
	at              time.Time
}

// record stores the report in an instance's response r to the verifier's call c.
func (f *operationsFiles) record(c *rm.Call, r *rm.Result) {
	if r.Kind == rm.Indefinite {
		if r.Undelivered && len(c.Only) == 1 {
			f.forgetStopped(fileOwner{c.Generation, c.Only[0]})
		}
		return
	}
	owner, now := fileOwner{c.Generation, cmp.Or(r.Instance, wire.Nameless)}, time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.pruned) > fileReportLifetime {
		f.pruned = now
		maps.DeleteFunc(f.reports, func(_ fileOwner, old fileReport) bool { return now.Sub(old.at) > fileReportLifetime })
	}
	if r.Evidence == nil || r.Evidence.File.Digest == "" && r.Evidence.File.Error == "" && r.Evidence.LocalCommitsOff == "" &&
		r.Evidence.Pool.Server == "" {
		delete(f.reports, owner)
		return
	}
	if f.reports == nil {
		f.reports = map[fileOwner]fileReport{}
	}
	file := r.Evidence.File
	file.Digest, file.Error = rm.Printable(file.Digest, maxDigestBytes), rm.Printable(file.Error, rm.MaxReasonBytes)
	file.FailingCause = rm.Printable(file.FailingCause, rm.MaxReasonBytes)
	file.Failing = slices.Clone(file.Failing[:min(len(file.Failing), evidence.MaxFailing)])
	for i, name := range file.Failing {
		file.Failing[i] = rm.Printable(name, maxOperationNameBytes)
	}
	pool := r.Evidence.Pool
	pool.Server = rm.Printable(pool.Server, maxDigestBytes)
	f.reports[owner] = fileReport{file, rm.Printable(r.Evidence.LocalCommitsOff, rm.MaxReasonBytes), pool, now}
}

// forgetStopped clears an unreachable instance's pool, and its report that local commits are disabled. A stopped instance
// may stay registered for minutes, and the problem would still be shown after a working instance has replaced it.
func (f *operationsFiles) forgetStopped(owner fileOwner) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if report, known := f.reports[owner]; known {
		report.localCommitsOff, report.pool = "", evidence.Pool{}
		f.reports[owner] = report
	}
}

// of returns an instance's latest report, or the zero value if the instance has not reported recently.
func (f *operationsFiles) of(generation uint64, instance string) fileReport {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r, known := f.reports[fileOwner{generation, instance}]; known && time.Since(r.at) <= fileReportLifetime {
		return r
	}
	return fileReport{}
}

// addOperationsFiles adds to each instance of a service the digest of its operations file, and any error in that file.
func (d *Driver) addOperationsFiles(s *wire.Service) {
	e := d.registry.Load().find(s.Name)
	if e == nil {
		return
	}
	for i := range s.Instances {
		file := d.files.of(e.service.Generation, s.Instances[i].Name)
		s.Instances[i].StatementsDigest, s.Instances[i].FileError = file.Digest, file.Error
	}
}
