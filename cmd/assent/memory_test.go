package main

import (
	"math"
	"testing"
)

func TestMemoryLimitIsTheFlagOrElseTheLowest(t *testing.T) {
	for _, c := range []struct {
		limits memoryLimits
		bytes  int64
		source string
	}{
		{memoryLimits{}, 0, "none"},
		{memoryLimits{machine: 8000, cgroup: 1000}, 1000, "cgroup"},
		{memoryLimits{machine: 8000, cgroup: 9000}, 8000, "machine"},
		{memoryLimits{machine: 8000, goRuntime: 800}, 1000, "GOMEMLIMIT"},
		{memoryLimits{cgroup: 1000, goRuntime: 1000}, 1000, "cgroup"},
		{memoryLimits{machine: 8000, goRuntime: math.MaxInt64}, 8000, "machine"}, // GOMEMLIMIT=off
		{memoryLimits{flag: 2000, goRuntime: 800}, 2000, "--memory-limit"},
	} {
		if bytes, source := c.limits.choose(); bytes != c.bytes || source != c.source {
			t.Errorf("%+v: got %d from %s, want %d from %s", c.limits, bytes, source, c.bytes, c.source)
		}
	}
}
