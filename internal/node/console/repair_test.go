//go:build integration

package console_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestStuckReservationIsRepairedFromItsFinding(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("shop")
	bank := w.service("bank")
	_, err := w.PutService(t.Context(), wire.ServiceSpec{
		Name: "bank", PrepareURL: bank.URL + "/prepare", CommitURL: bank.URL + "/commit", RollbackURL: bank.URL + "/rollback", StatusURL: bank.URL + "/status",
	})
	testkit.NoError(t, err)
	bank.answer("status", 200, `{"outcome":"prepared"}`)
	bank.answer("commit", 503, `{"error":"the confirm of credit failed: no such account"}`)
	id := w.submit("committing", op("shop", "k"), op("bank", "k"))
	w.awaitFailures(id)

	b := newTab(t)
	b.arrive(w.console+"findings", "failing to end a reservation")
	b.use("Repair")
	b.see("Repair a reservation at bank")
	b.open(w.console + "transaction?id=" + id)
	b.use("Settle manually")
	b.see("Settling does not end a reservation")
	b.use("Repair it instead")
	b.inspect("repair")
	bank.answer("status", 200, `{"repair":"already_confirmed"}`)
	b.click("Discard it")
	b.confirm("closed")
	b.see("The confirm came first")
}
