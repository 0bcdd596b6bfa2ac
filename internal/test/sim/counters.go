package sim

import (
	"fmt"
	"io"
	"maps"
	"slices"
)

// Situation names a condition that a run may reach. The name is meant for human readers.
type Situation string

// Situations lists the situations that a batch of seeds must reach, each at least once. This shows that
// the simulator covers the conditions in which bugs are likely.
type Situations []Situation

// New adds a situation to the list and returns it.
func (s *Situations) New(name Situation) Situation {
	*s = append(*s, name)
	return name
}

// Counters counts how often each situation was reached.
type Counters map[Situation]int

// Add adds another run's counts.
func (c Counters) Add(o Counters) {
	for s, n := range o { // order does not matter: sums
		c[s] += n
	}
}

// Missing returns the situations in all that were never reached.
func (c Counters) Missing(all Situations) (missing Situations) {
	for _, s := range all {
		if c[s] == 0 {
			missing = append(missing, s)
		}
	}
	return missing
}

// Print writes one line for each situation in all, in that order, followed by any other situations that
// were counted.
func (c Counters) Print(to io.Writer, all Situations) {
	for _, s := range all {
		fmt.Fprintf(to, "%10d  %s\n", c[s], s)
	}
	for _, s := range slices.Sorted(maps.Keys(c)) {
		if !slices.Contains(all, s) {
			fmt.Fprintf(to, "%10d  %s\n", c[s], s)
		}
	}
}
