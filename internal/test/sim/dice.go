package sim

import "math/rand/v2"

// Dice is the source of all randomness in a run. Adding or removing a single draw changes the run that
// every seed produces.
type Dice struct{ *rand.Rand }

// NewDice returns the generator for a seed. Different streams of one seed are independent, which
// separates draws made for different purposes.
func NewDice(seed, stream uint64) Dice { return Dice{rand.New(rand.NewPCG(seed, stream))} }

// Chance returns true with a probability of pct percent. It does not draw if pct is 0.
func (d Dice) Chance(pct int) bool { return pct > 0 && d.IntN(100) < pct }

// UpTo returns a uniform value in [0, n]. It does not draw if n is 0.
func (d Dice) UpTo(n int64) int64 {
	if n <= 0 {
		return 0
	}
	return d.Int64N(n + 1)
}

// Around returns an exponentially distributed duration with roughly the given mean, capped at eight
// times the mean.
func (d Dice) Around(mean int64) int64 {
	return 1 + int64(min(d.ExpFloat64(), 8)*float64(mean))
}

// ---- Swarm testing: each seed enables a different subset of the faults. This finds more bugs than
// enabling all of them at once, because one fault can mask what another would expose.

// Pct draws a fault rate in percent. For chance percent of the seeds it is in [1, most]; for the others
// it is 0.
func (d Dice) Pct(chance, most int) int {
	if !d.Chance(chance) {
		return 0
	}
	return 1 + d.IntN(most)
}

// Every draws the interval between two faults. For chance percent of the seeds it is in [least, most);
// for the others it is 0, which means never.
func (d Dice) Every(chance int, least, most int64) int64 {
	if !d.Chance(chance) {
		return 0
	}
	return least + d.Int64N(most-least)
}

// Pick returns a random element of list.
func Pick[T any](d Dice, list ...T) T { return list[d.IntN(len(list))] }
