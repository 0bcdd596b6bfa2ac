package sim

import (
	"fmt"
	"runtime/debug"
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
}

// NewWorld returns the initial world for a seed.
func NewWorld(seed, stream uint64, lines *Lines) World {
	return World{Seed: seed, Dice: NewDice(seed, stream), Met: Counters{}, Lines: lines}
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
		var what string
		switch p := recover().(type) {
		case nil:
			return
		case broken:
			what = string(p)
		default:
			what = fmt.Sprintf("panic: %v\n%s", p, debug.Stack())
		}
		res.Failure = fmt.Sprintf("seed %d, step %d, after %.6f s: %s", w.Seed, w.taken, float64(w.nowUs)/1e6, what)
	}()
	do()
	return res
}
