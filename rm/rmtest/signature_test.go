package rmtest

import "testing"

func TestWhoChecksNoSignatureFails(t *testing.T) {
	target := modelTarget(t, "")
	target.Key = otherKey().Text()
	failed := failingOf(t, signatureCases, target)
	for _, c := range signatureCases {
		if _, fails := failed[c.name]; fails == (c.name == "one good signature of two is enough") {
			t.Errorf("%q fails: %v", c.name, fails)
		}
	}
}
