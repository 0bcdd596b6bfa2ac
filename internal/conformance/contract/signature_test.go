//go:build integration

package contract

import (
	"slices"
	"testing"
)

func TestParticipantThatIgnoresSignaturesFails(t *testing.T) {
	target := modelTarget(t, "")
	target.Key = otherKey().Text()
	failed := failingOf(slices.Concat(signatureCases, listingCases), target)
	if failed["an unsigned listing request is rejected"] == "" {
		t.Error("the listing passes")
	}
	for _, c := range signatureCases {
		if _, fails := failed[c.name]; fails == (c.name == "one good signature of two is enough") {
			t.Errorf("%q fails: %v", c.name, fails)
		}
	}
}
