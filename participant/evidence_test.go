package participant_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/participant"
)

func TestRowsAreDeletedOnlyOnTheVerifiedRun(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := openLedger(t, ledgerFile(t))
		begin := func() (*participant.Participant, string) {
			p := start(t, db, func(c *participant.Config) { c.Handler = handler{} })
			report, err := evidence.Of(p)(t.Context(), "", evidence.Request{})
			if err != nil {
				t.Fatal(err)
			}
			return p, report.Run
		}
		_, earlier := begin()
		p, current := begin()
		for _, c := range []struct {
			name, run string
			kept      bool
		}{{"an earlier run", earlier, true}, {"this run", current, false}, {"no run", "none", true}, {"an older coordinator", "", false}} {
			now := time.Now().UnixMilli()
			row, herald := id(now), prepareCall(id(now+2), `1`)
			vote(t, p, prepareCall(row, `1`), "yes")
			finish(t, p, row, participant.PhaseCommit, participant.OutcomeCommitted)
			herald.ForgottenBelow, herald.VerifiedRun = floorID(now+1), c.run
			vote(t, p, herald, "yes")
			time.Sleep(time.Minute)
			kept := one(t, db, `SELECT count(*) FROM assent_outcome WHERE txn = '`+row+`'`) > 0
			raised := one(t, db, `SELECT count(*) FROM assent_watermark WHERE shards > 0 AND forgotten > '`+row+`'`) > 0
			if kept != c.kept || raised == c.kept {
				t.Errorf("%s: row kept = %t, watermark raised = %t", c.name, kept, raised)
			}
		}
	})
}

func TestTablesThatAreStillBeingLoadedAreNoEvidence(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	p := start(t, db, func(c *participant.Config) { c.Handler = handler{} })
	if _, err := db.ExecContext(t.Context(), `DELETE FROM assent_watermark`); err != nil {
		t.Fatal(err)
	}
	if _, err := evidence.Of(p)(t.Context(), "", evidence.Request{}); !errors.Is(err, participant.ErrIdentity) {
		t.Errorf("error = %v, want %v", err, participant.ErrIdentity)
	}
}

func TestEvidenceHasTheOperationsThatFit(t *testing.T) {
	p := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) { c.Handler = handler{} })
	q, now := evidence.Request{Operations: true}, time.Now().UnixMilli()
	for i, payload := range []string{`"` + strings.Repeat("x", evidence.MaxOperationsBytes) + `"`, `7`} {
		row := id(now + int64(i))
		vote(t, p, prepareCall(row, payload), "yes")
		finish(t, p, row, participant.PhaseCommit, participant.OutcomeCommitted)
		q.Branches = append(q.Branches, evidence.Branch{Transaction: row, Branch: 1})
	}
	q.Branches = append(q.Branches, evidence.Branch{Transaction: id(now + 2), Branch: 1})
	report, err := evidence.Of(p)(t.Context(), "", q)
	if got := fmt.Sprintf("%.20s", report.Operations); err != nil || got != "[[] [7] []]" {
		t.Errorf("operations = %s, error = %v", got, err)
	}
}
