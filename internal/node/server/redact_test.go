package server

import (
	"testing"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestOperatorsNameAndReasonNeedTheReadRole(t *testing.T) {
	const full = reason.OperatorRollback + " (ann): it blocks " + someID
	for role, want := range map[string]string{"submit": reason.OperatorRollback, "read": full} {
		owner := &caller{Identity: &access.Identity{Name: "shop", Roles: testkit.Must(access.Parse(role))}}
		got := owner.redacted(wire.Transaction{Owner: "shop", Abort: &wire.Abort{Reason: reason.ClientRollback, Message: full}})
		if got.Abort.Message != want {
			t.Errorf("%s sees %q, want %q", role, got.Abort.Message, want)
		}
	}
}
