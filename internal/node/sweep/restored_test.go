package sweep

import (
	"context"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// oneTransaction is a Coordinator that only looks up transactions, and always finds the same.
type oneTransaction struct {
	Coordinator
	t wire.Transaction
}

func (o oneTransaction) Transaction(context.Context, string) (wire.Transaction, error) {
	return o.t, nil
}

func TestBranchOfRestoredAbortIsReported(t *testing.T) {
	ended := time.Unix(1, 0)
	for name, c := range map[string]struct {
		state, branchState string
		ended              time.Time
		listed             uint32
		open               bool
	}{
		"undecided":                         {"preparing", "preparing", time.Time{}, 1, true},
		"not in the backup, still held":     {"active", "waiting", time.Time{}, 2, false},
		"its rollback is pending":           {"aborting", "rolling_back", time.Time{}, 1, true},
		"not in the backup, others pending": {"aborting", "rolling_back", time.Time{}, 2, false},
		"not in the backup":                 {"aborting", "hazard", ended, 2, false},
		"in the backup":                     {"aborting", "rolled_back", ended, 1, false},
		"resolved":                          {"aborted", "rolled_back", ended, 2, false},
	} {
		tx := wire.Transaction{State: wire.TxnState(c.state), Restored: true, Ended: c.ended, Branches: []wire.Branch{{Service: "bank", State: wire.BranchState(c.branchState)}}}
		if c.state == "aborting" || c.state == "aborted" {
			tx.Abort = &wire.Abort{}
		}
		s := &Sweeper{coordinator: oneTransaction{t: tx}, cluster: ours}
		v, err := s.classify(t.Context(), Service{Name: "bank"}, rm.Prepared{Branch: c.listed, Cluster: ours})
		if err != nil || v.open != c.open || !v.open && v.cause != wire.OrphanRestored {
			t.Errorf("%s: cause = %q, open = %t, error = %v; want open = %t, or else a restored orphan", name, v.cause, v.open, err, c.open)
		}
		if Abandoned(&tx, "bank", c.listed) {
			t.Errorf("%s: the branch may be rolled back", name)
		}
	}
}
