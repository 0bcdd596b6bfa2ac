package server

import (
	"strings"
	"testing"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/refusal"
)

// A settlement is stored for others to read, so its fields are validated.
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

func TestGRPCRetryAndReleaseReachTheCoordinator(t *testing.T) {
	f := &fake{}
	conn := dial(t, newServer(t, f, Limits{}))
	got, err := assentv1.NewTransactionServiceClient(conn).RetryBranch(testContext(t), &assentv1.RetryBranchRequest{Id: someID, Branch: "2"})
	tx := got.GetTransaction()
	if err != nil || got.GetAsked() != 1 || got.GetError() != "status 500" || !tx.GetRestored() || !tx.GetAbort().GetRetry() || tx.GetBranches()[0].GetFailingSince() == nil {
		t.Errorf("retry: %v, %v", got, err)
	}
	if c, err := assentv1.NewClusterServiceClient(conn).ReleaseCluster(testContext(t), &assentv1.ReleaseClusterRequest{}); err != nil || c.GetHeld() != theCluster().Held {
		t.Errorf("release: %v, %v", c, err)
	}
	if calls := strings.Join(append(f.notes, f.moves...), ", "); calls != "retry "+someID+"/2, release" {
		t.Errorf("the coordinator got: %s", calls)
	}
}

func TestBothAPIsShowTheCodeOfARefusal(t *testing.T) {
	tx := fullTransaction()
	tx.Abort.Code = "sold_out"
	if overREST, overGRPC := oneTransactionJSON(&tx).Abort.Code, transactionProto(&tx).GetAbort().GetCode(); overREST != "sold_out" || overGRPC != "sold_out" {
		t.Errorf("the code is %q over REST, and %q over gRPC", overREST, overGRPC)
	}
}

func TestBothAPIsTellTheFirstPositionFromNone(t *testing.T) {
	tx := fullTransaction()
	for _, want := range []refusal.Position{0, refusal.At(0), refusal.At(2)} {
		tx.Abort.Position = want
		var overGRPC refusal.Position
		if index := transactionProto(&tx).GetAbort().Position; index != nil {
			overGRPC = refusal.At(int(*index))
		}
		if overREST := refusal.AtOptional(oneTransactionJSON(&tx).Abort.Position); overREST != want || overGRPC != want {
			t.Errorf("the position is %d over REST, and %d over gRPC; want %d", overREST, overGRPC, want)
		}
	}
}
