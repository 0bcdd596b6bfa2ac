package findings

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Only its check can commit a restored transaction.
func TestAdviceDoesNotCommitARestoredCheck(t *testing.T) {
	for _, restored := range []bool{false, true} {
		advice := decideCheckRemedy(&wire.Transaction{ID: "t", Restored: restored}).Advice
		if strings.Contains(advice, "then commit") == restored {
			t.Errorf("restored = %t: advice = %q", restored, advice)
		}
	}
}
