package sim

import (
	"fmt"
	"path"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/assent-tx/assent/internal/core/txn"
)

// StartMs is the wall-clock time at the start of a run, in Unix milliseconds.
const StartMs = 1_750_000_000_000

// World holds the state common to all simulations. Each simulator embeds it in its own world.
type World struct {
	Seed uint64
	Events
	Dice
	Met   Counters
	Lines *Lines // nil disables logging

	twins       map[*txn.State]*Twins
	auditCredit int // see AuditRuns
}

// NewWorld returns the initial world for a seed.
func NewWorld(seed, stream uint64, lines *Lines) World {
	return World{Seed: seed, Dice: NewDice(seed, stream), Met: Counters{}, Lines: lines, twins: map[*txn.State]*Twins{}}
}

// Result is the outcome of one run.
type Result struct {
	Seed      uint64
	Failure   string // the violated invariant; empty if the run passed
	Trace     uint64 // hash of the run; equal for equal seeds
	VirtualUs int64
	Met       Counters
}

// Hit records that the run has reached a situation.
func (w *World) Hit(s Situation) { w.Met[s]++ }

// broken is the panic value for a violated invariant.
type broken string

// Fail reports a violated invariant and ends the run. It does not return.
func (w *World) Fail(format string, args ...any) { panic(broken(fmt.Sprintf(format, args...))) }

// Run calls do, which drives the whole simulation, and returns the result. A call to Fail or a panic in
// the code under test ends the run early and is reported in Result.Failure.
func (w *World) Run(do func()) (res Result) {
	defer func() {
		res = Result{Seed: w.Seed, Trace: w.trace, VirtualUs: w.nowUs, Met: w.Met}
		if p := recover(); p != nil {
			res.Failure = fmt.Sprintf("seed %d, step %d, after %.6f s: %s", w.Seed, w.taken, float64(w.nowUs)/1e6, describe(p))
		}
	}()
	do()
	return res
}

// describe returns the text of a recovered panic. It must be called by the deferred function that recovered.
// The first line names the function that panicked, so that two nil pointers count as two kinds of failure.
func describe(p any) string {
	if what, ok := p.(broken); ok {
		return string(what)
	}
	const skipped = 3 // runtime.Callers, describe and the deferred function
	stack := make([]uintptr, 16)
	frames := runtime.CallersFrames(stack[:runtime.Callers(skipped, stack)])
	frame, more := frames.Next()
	for more && strings.Contains(frame.Function, "runtime") {
		frame, more = frames.Next()
	}
	return fmt.Sprintf("panic in %s: %v\n%s", path.Base(frame.Function), p, debug.Stack())
}
