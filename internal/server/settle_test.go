package server

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/rest"
)

// TestSettlementIsChecked: what an operator says of a branch is kept for others to read.
func TestSettlementIsChecked(t *testing.T) {
	l := Limits{}.withDefaults()
	for _, c := range []struct {
		branch, outcome, reason, field string
	}{
		{"1", "committed", "found in the backup", ""},
		{"1", "rolled_back", strings.Repeat("x", l.MaxNoteBytes), ""},
		{"0", "committed", "x", "branch"},
		{"01", "committed", "x", "branch"},
		{"1", "finished", "x", "outcome"},
		{"1", "committed", "", "reason"},
		{"1", "committed", " \n", "reason"},
		{"1", "committed", strings.Repeat("x", l.MaxNoteBytes+1), "reason"},
	} {
		_, err := l.settlement(c.branch, &rest.SettleBody{Outcome: c.outcome, Reason: c.reason})
		if (err == nil) != (c.field == "") || err != nil && !strings.Contains(err.Error(), c.field) {
			t.Errorf("%q, %q, %.20q: %v, want %q", c.branch, c.outcome, c.reason, err, c.field)
		}
	}
}
