package main

import (
	"fmt"
	"log/slog"
	"math"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/assent-tx/assent/internal/test/support/testkit"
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

func TestMemoryLimitSetsGOMEMLIMITOnlyIfItIsUnset(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(before) })
	for env, want := range map[string]int64{"": 3 << 30, "2GiB": 2 << 30} {
		t.Setenv("GOMEMLIMIT", env)
		debug.SetMemoryLimit(2 << 30) // the runtime reads the variable only at startup
		var c serveCmd
		c.MemoryLimit = 4 << 30
		c.limitMemory(slog.New(slog.DiscardHandler))
		if got := debug.SetMemoryLimit(-1); got != want {
			t.Errorf("GOMEMLIMIT=%q: the runtime's limit is %d, want %d", env, got, want)
		}
	}
}

func TestMemoryLimitFlagSetsTheBudget(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "off") // keeps the node from limiting this process
	url, _ := serving(t, "--memory-limit", "1GiB")
	want := fmt.Sprintf("assent_memory_budget_bytes %g\n", float64(448<<20))
	if !strings.Contains(testkit.Get(t, url+"/metrics"), want) {
		t.Errorf("the metrics lack %q", want)
	}
}

func TestMemoryLimitDefaultsToThatOfTheMachineOrCgroup(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	before := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(before) })
	var limits memoryLimits
	limits.machine, _ = memlimit.FromSystem()
	limits.cgroup, _ = memlimit.FromCgroup()
	want, source := limits.choose()
	if got := new(serveCmd).limitMemory(slog.New(slog.DiscardHandler)); got != want {
		t.Errorf("got %d, want %d from %s", got, want, source)
	}
}
