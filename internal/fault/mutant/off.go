//go:build !mutants

// Package mutant injects known bugs for `make mutants`, which proves that the tests detect them. In a
// normal build, On always returns false and the bugs are compiled out. With the build tag "mutants", the
// environment variable ASSENT_MUTANT names the one bug that is active.
package mutant

// On reports whether the named bug is active.
func On(string) bool { return false }

// MapOrder returns list. If the named bug is active, the elements are in random order.
func MapOrder[T comparable](_ string, list []T) []T { return list }
