package bench

import (
	"context"
	"fmt"
	"os"
	"time"
)

// CPUMeter measures the CPU time of this process and of a PostgreSQL server, for benchmarks outside this package.
type CPUMeter struct{ server databaseCPU }

// NewCPUMeter fails unless it finds the server's process.
func NewCPUMeter(ctx context.Context, dsn string) (CPUMeter, error) {
	proc := os.DirFS("/proc")
	pid, err := findPostgresProcess(ctx, proc, dsn)
	if err != nil {
		return CPUMeter{}, fmt.Errorf("find the server's process: %w", err)
	}
	return CPUMeter{databaseCPU{proc: proc, servers: []string{pid}}}, nil
}

// Used returns the CPU time so far, including that of the other given processes.
func (m CPUMeter) Used(others ...int) (time.Duration, error) {
	readings := []func() (float64, error){m.server.usedUs, ownCPUUs}
	for _, pid := range others {
		readings = append(readings, func() (float64, error) { return cpuUs(pid) })
	}
	var sum time.Duration
	for _, read := range readings {
		us, err := read()
		if err != nil {
			return 0, err
		}
		sum += time.Duration(us) * time.Microsecond
	}
	return sum, nil
}
