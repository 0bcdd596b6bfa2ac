package sim

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// The planted bugs of scripts/mutants.sh show that the audit also finds a missing branch of a known transaction.
func TestAuditRejectsAPreparedBranchOfAnUnknownID(t *testing.T) {
	w := NewWorld(1, 1, nil)
	r := w.Run(func() { w.AuditPrepared(txn.New(0, 1), txnid.Floor(StartMs), 0, "bank") })
	if !strings.Contains(r.Failure, "not in the log") {
		t.Errorf("the audit says %q", r.Failure)
	}
}
