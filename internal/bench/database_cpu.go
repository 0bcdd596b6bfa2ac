package bench

import (
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
)

var databasePrograms = []string{"postgres", "mysqld", "mariadbd"}

// databaseCPUUs returns the CPU time in microseconds of all SQL servers in proc, which is /proc; see proc(5). It includes
// their children that have exited, because PostgreSQL has a process for each connection.
func databaseCPUUs(proc fs.FS) (float64, error) {
	const usPerTick = 10_000
	files, err := fs.Glob(proc, "[0-9]*/stat")
	if err != nil {
		return 0, err
	}
	var sum float64
	for _, file := range files {
		text, err := fs.ReadFile(proc, file)
		if err != nil {
			continue // the process has exited
		}
		fields := strings.Fields(string(text))
		if len(fields) < 17 || !slices.ContainsFunc(databasePrograms, func(name string) bool { return fields[1] == "("+name+")" }) {
			continue
		}
		for _, field := range fields[13:17] { // utime, stime, cutime and cstime
			ticks, err := strconv.ParseFloat(field, 64)
			if err != nil {
				return 0, fmt.Errorf("read /proc/%s: %w", file, err)
			}
			sum += ticks * usPerTick
		}
	}
	return sum, nil
}
