// Package mutant switches the planted bugs on. Only the files that scripts/plant generates import it. The environment
// variable ASSENT_MUTANT names the one bug that is active.
package mutant

import "os"

var active = os.Getenv("ASSENT_MUTANT")

// On reports whether the named bug is active.
func On(name string) bool { return name == active }

// MapOrder returns list. If the named bug is active, the elements are in random order.
func MapOrder[T comparable](name string, list []T) []T {
	if !On(name) {
		return list
	}
	set := make(map[T]struct{}, len(list))
	for _, v := range list {
		set[v] = struct{}{}
	}
	list = list[:0]
	for v := range set {
		list = append(list, v)
	}
	return list
}
