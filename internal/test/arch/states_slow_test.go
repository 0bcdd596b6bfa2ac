//go:build integration

package arch

import (
	"slices"
	"testing"
)

// Tests keep their literals, because those pin the spelling that clients see.
func TestProductUsesConstantsForStates(t *testing.T) {
	listed, err := list(t.Context(), *root, "./cmd/assent", "./assenttest")
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for path, p := range listed {
		if path != statesPackage && !slices.Contains(p.Deps, statesPackage) {
			continue
		}
		c, err := checkListed(path, listed)
		if err != nil {
			t.Fatal(err)
		}
		report(t, States(c))
		checked++
	}
	if checked < 2 {
		t.Fatalf("no package depends on %s", statesPackage)
	}
}
