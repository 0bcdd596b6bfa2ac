package main

import (
	"log/slog"
	"math"
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/text/input"
)

// memoryLimits are the limits that a process can have, in bytes. Each is 0 if it is absent or unknown.
type memoryLimits struct {
	flag, machine, cgroup, goRuntime uint64
}

// choose returns the flag's value, or else the lowest limit. It returns 0 if there is none.
func (l memoryLimits) choose() (bytes int64, source string) {
	if l.flag > 0 {
		return int64(l.flag), "--memory-limit"
	}
	source = "none"
	for _, limit := range []struct {
		source string
		bytes  uint64
	}{
		{"machine", l.machine},
		{"cgroup", l.cgroup},
		{"GOMEMLIMIT", l.goRuntime / 4 * 5}, // it is taken to be 80% of the real limit, as in the Helm chart
	} {
		limited := limit.bytes > 0 && limit.bytes < math.MaxInt64
		if limited && (bytes == 0 || int64(limit.bytes) < bytes) {
			bytes, source = int64(limit.bytes), limit.source
		}
	}
	return bytes, source
}

// limitMemory returns the node's memory limit. Unless GOMEMLIMIT is set, it makes the garbage collector stay well
// below that limit.
func (c *serveCmd) limitMemory(log *slog.Logger) int64 {
	limits := memoryLimits{flag: uint64(c.MemoryLimit)}
	limits.machine, _ = memlimit.FromSystem() // 0 after an error; the log names the limit that applies instead
	limits.cgroup, _ = memlimit.FromCgroup()
	if input.Value(os.Getenv("GOMEMLIMIT")) != "" {
		limits.goRuntime = uint64(debug.SetMemoryLimit(-1))
	}
	bytes, source := limits.choose()
	if bytes > 0 && limits.goRuntime == 0 {
		debug.SetMemoryLimit(bytes / 4 * 3)
	}
	log.Info("memory", "limit", config.Bytes(bytes).String(), "source", source)
	return bytes
}
