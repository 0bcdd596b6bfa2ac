// Package compat checks the promise of docs/reference/compatibility.md that programs written against a release
// keep working. It covers the Go packages and the API with its REST routes; commands and flags are
// checked in cmd/assent. Each release is recorded in testdata/COMMIT by scripts/record-release.sh,
// so these tests need no Git history.
//
// If a test fails, keep the old behavior working alongside the new. An unavoidable difference, such as a
// corrected result, must be listed with its reason in that test's table of exceptions.
package compat

import (
	"fmt"
	"maps"
	"slices"
)

// Releases are the commits that this source must stay compatible with, oldest first.
var Releases = []string{
	"1d35c22", "7057185", "02e09d7", "d9ccf9b", "386d762", "8260a213", "693effde", "57de110f", "9cb9fdc0", "292c6129", "776d22f6",
	"99484e8b", "260a4211",
}

// Unexplained returns the incompatibilities in broken that have no entry in reasons, and a message for
// each entry in reasons that is stale.
func Unexplained(broken []string, reasons map[string]string) []string {
	var found []string
	for _, b := range broken {
		// One change usually breaks several releases; report it once.
		if reasons[b] == "" && !slices.Contains(found, b) {
			found = append(found, b)
		}
	}
	for _, b := range slices.Sorted(maps.Keys(reasons)) {
		if !slices.Contains(broken, b) {
			found = append(found, fmt.Sprintf("%q is in the table of what differs, but does not: delete the line", b))
		}
	}
	return found
}
