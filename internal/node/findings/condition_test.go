package findings

import "testing"

func TestRemediesAreShownAsConditions(t *testing.T) {
	for text, want := range map[string]string{
		"It is down":          "If it is down",
		"A key is overloaded": "If a key is overloaded",
		"Assent issued it":    "If Assent issued it",
		"MySQL is read-only":  "If MySQL is read-only",
		"202 means success":   "If 202 means success",
	} {
		if got := (Remedy{Case: text}).Condition(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
