package joint

import (
	"strings"
	"testing"
)

func TestProtocolHasNoFault(t *testing.T) {
	// After a change to the model, copy the count from the failure. A lower count may mean that the search has lost a move.
	for variant, want := range map[Variant]int{AsDesigned: 11_988, OnMySQL: 12_612} {
		result := Search(variant)
		for fault, events := range result.Traces {
			t.Errorf("%s: %s after:\n  %s", variant, fault, strings.Join(events, "\n  "))
		}
		if result.States != want {
			t.Errorf("%s: %d states, want %d", variant, result.States, want)
		}
	}
}

// With -v, the test prints a shortest trace for each variant.
func TestSearchFindsEachPlantedBug(t *testing.T) {
	for variant, want := range map[Variant]Fault{
		WitnessRows: Stuck, SharedMark: Stuck, CheckWatermark: Stuck, OnMariaDB: Split,

		NoGuard: Split, PrepareWarningIgnored: Split, CommitWarningIgnored: Split, UnknownIsFailed: Split, NoIsReported: Lie,
		NoIsDeleted: Split, CheckSkipsStandby: Split, EarlyListing: Split, ListingSkipsStandby: Split, DeleteByRange: Split,
		UnknownXIDIsReported: Lie,

		Asynchronous: Split, CheckFromCopy: Split, ListingFromCopy: Split,
	} {
		t.Run(string(variant), func(t *testing.T) {
			traces := Search(variant).Traces
			if len(traces) != 1 || traces[want] == nil {
				t.Fatalf("found %q, want only the fault %q", traces, want)
			}
			t.Logf("%s after:\n%s", want, strings.Join(traces[want], "\n"))
		})
	}
}
