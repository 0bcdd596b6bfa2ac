package console

import (
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// check is a health check that has passed.
type check struct{ Name, Value string }

// passingChecks returns the health checks that pass. It omits a check if its value is unknown or if a finding
// covers the same subject.
func passingChecks(s *findings.Snapshot) (checks []check) {
	add := func(known bool, name, value string, unless findings.Kind) {
		if known && !slices.ContainsFunc(s.Findings, func(f findings.Finding) bool { return f.Kind == unless }) {
			checks = append(checks, check{name, value})
		}
	}
	all := func(n int, butSome bool, name string, unless findings.Kind) {
		add(n > 0 && !butSome, name, number(n)+" of "+number(n), unless)
	}
	c := &s.Cluster
	all(len(s.Services), slices.ContainsFunc(s.Services, func(v wire.Service) bool {
		return anyCallFails(&v.Health)
	}), "Services without failures", findings.ServiceSilent)
	anyDown := slices.ContainsFunc(c.Members, func(m wire.Member) bool { return m.State == wire.MemberDown })
	all(len(c.Members), anyDown, "Nodes up", findings.NodeDown)
	all(len(c.Shards), slices.ContainsFunc(c.Shards, func(r wire.ShardReplicas) bool { return r.Leader == "" }),
		"Shards with a leader", findings.NoLeader)

	var latency time.Duration
	var backup time.Time
	var free []uint64
	for _, v := range s.Vitals {
		latency = max(latency, v.LogLatency)
		if v.Backup.After(backup) {
			backup = v.Backup
		}
		if v.Disk.Size > 0 {
			free = append(free, 100*v.Disk.Free/v.Disk.Size)
		}
	}
	add(latency > 0, "Log write, p99", formatDuration(max(latency, time.Millisecond)), findings.LogSlow)
	add(len(free) > 0, "Lowest free disk space", fmt.Sprintf("%d\u00a0%%", slices.Min(append(free, 100))), findings.DiskLow)
	add(!backup.IsZero(), "Last backup", formatDuration(s.At.Sub(backup))+" ago", findings.BackupOld)
	return checks
}
