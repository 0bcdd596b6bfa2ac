package txn

import (
	"slices"
	"strconv"
	"testing"
)

func TestServiceChangesAreReportedCompletelyOrAsUnknown(t *testing.T) {
	var s State
	var all []string
	for i := range 3*keptServiceChanges + 7 {
		all = append(all, strconv.Itoa(i))
		s.serviceChanged(all[i])
	}
	for version := range s.RegistryVersion() + 1 {
		want := all[version:]
		names, known := s.ServicesChangedSince(version)
		switch {
		case known && !slices.Equal(names, want):
			t.Fatalf("since version %d: got %v", version, names)
		case known && len(want) > 2*keptServiceChanges, !known && len(want) <= keptServiceChanges:
			t.Fatalf("%d changes ago: known is %t", len(want), known)
		}
	}
}
