package participant_test

import (
	"testing"

	"github.com/assent-tx/assent/participant"
)

func TestGroupScriptHasStatementsWithoutPreparedTransactions(t *testing.T) {
	p := start(t, openLedger(t, ledgerFile(t)), with(handler{}))
	if rows := p.NewGroupScript().Rows([]participant.GroupCall{{Call: prepareCall(id(1), `1`)}}); len(rows) != 1 {
		t.Errorf("Rows = %v, want one statement", rows)
	}
}
