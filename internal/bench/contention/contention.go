// Package contention defines workloads of conflicting transactions: which keys they lock, in which modes,
// and in how many steps. The simulation of lock policies and the benchmark of a real coordinator run the
// same workloads, so that their results are comparable.
//
// A workload's name combines a key distribution:
//
//	zipf    1 to 4 of 1,000 keys, with exponent 0.99; half are read and half are written
//	hot     one key that every transaction writes, plus one other key
//	reader  one client reads 50 keys while the others write keys drawn as in zipf
//
// with a locking pattern:
//
//	once    all keys are declared up front
//	steps   one key per step; zipf first reads all keys and then writes half of them
//	update  like steps, but the keys that will be written are read in update mode
package contention

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
)

// Mode is a lock mode.
type Mode uint8

// The lock modes.
const (
	Shared Mode = iota + 1
	Update
	Exclusive
)

// Lock is a lock on a key of one service.
type Lock struct {
	Key  string
	Mode Mode
}

// Plan describes one transaction.
type Plan struct {
	Steps [][]Lock
	Once  bool // it declares all its keys up front, in a single step
	Long  bool // it is the long reader
}

// Workload generates transactions for a number of clients, each of which runs one at a time.
type Workload struct {
	Name string
	Plan func(r *rand.Rand, client int) Plan
}

const (
	keys       = 1000
	readerKeys = 50
	exponent   = 0.99
)

// zipf holds the cumulative weights of the keys. rand.Zipf does not support exponents below 1.
type zipf []float64

func newZipf(exponent float64) zipf {
	z, sum := make(zipf, keys), 0.0
	for i := range z {
		sum += 1 / math.Pow(float64(i+1), exponent)
		z[i] = sum
	}
	return z
}

func (z zipf) draw(r *rand.Rand) string {
	at := r.Float64() * z[len(z)-1]
	return key(sort.Search(len(z)-1, func(i int) bool { return z[i] > at }))
}

// some draws 1 to 4 distinct keys.
func (z zipf) some(r *rand.Rand) (keys []string) {
	for n := 1 + r.IntN(4); len(keys) < n; {
		if key := z.draw(r); !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// key returns the key of a popularity rank. Ranks are scattered so that key order is unrelated to popularity.
func key(rank int) string { return fmt.Sprintf("k%03d", rank*619%keys) }

// write locks all keys for writing.
func write(keys []string) (locks []Lock) {
	for _, key := range keys {
		locks = append(locks, Lock{key, Exclusive})
	}
	return locks
}

// readOrWrite locks each key for reading or for writing, with equal probability.
func readOrWrite(r *rand.Rand, keys []string) (locks []Lock) {
	for _, key := range keys {
		locks = append(locks, Lock{key, []Mode{Shared, Exclusive}[r.IntN(2)]})
	}
	return locks
}

// readThenWrite reads all keys and then writes about half of them. The keys that it will write are read in
// the mode given by first.
func readThenWrite(r *rand.Rand, keys []string, first Mode) (locks []Lock) {
	var later []Lock
	for _, key := range keys {
		mode := Shared
		if r.IntN(2) == 0 {
			mode = first
			later = append(later, Lock{key, Exclusive})
		}
		locks = append(locks, Lock{key, mode})
	}
	return append(locks, later...)
}

func once(locks []Lock) Plan { return Plan{Steps: [][]Lock{locks}, Once: true} }

func steps(locks []Lock) (p Plan) {
	for _, l := range locks {
		p.Steps = append(p.Steps, []Lock{l})
	}
	return p
}

// Workloads returns all workloads.
func Workloads() []Workload {
	skewed, even := newZipf(exponent), newZipf(0)
	hot := func(r *rand.Rand) []Lock { // the hot key and one other key, in random order
		locks := write([]string{"hot", even.draw(r)})
		if r.IntN(2) == 0 {
			slices.Reverse(locks)
		}
		return locks
	}
	// In the reader workloads, the first client reads and the others write.
	reader := func(plan func([]Lock) Plan) func(r *rand.Rand, client int) Plan {
		return func(r *rand.Rand, client int) Plan {
			if client > 0 {
				return plan(write(skewed.some(r)))
			}
			var locks []Lock
			for i := range readerKeys {
				locks = append(locks, Lock{key(i), Shared})
			}
			p := plan(locks)
			p.Long = true
			return p
		}
	}
	return []Workload{
		{"zipf/once", func(r *rand.Rand, _ int) Plan { return once(readOrWrite(r, skewed.some(r))) }},
		{"zipf/steps", func(r *rand.Rand, _ int) Plan { return steps(readThenWrite(r, skewed.some(r), Shared)) }},
		{"zipf/update", func(r *rand.Rand, _ int) Plan { return steps(readThenWrite(r, skewed.some(r), Update)) }},
		{"hot/once", func(r *rand.Rand, _ int) Plan { return once(hot(r)) }},
		{"hot/steps", func(r *rand.Rand, _ int) Plan { return steps(hot(r)) }},
		{"reader/once", reader(once)},
		{"reader/steps", reader(steps)},
	}
}
