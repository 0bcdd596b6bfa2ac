//go:build integration

package console_test

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// message is an action that follows the commit.
func message(service string) wire.Operation {
	return wire.Operation{Service: service, Action: "book", Payload: []byte(`{"to":"secret-payload"}`), AfterCommit: true}
}

func TestNoFormAbortsACheckedTransactionSilently(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("mail")
	shop := w.service("shop")
	shop.answer("do", 503, "")
	shop.answer("prepare", 503, "")
	checked, err := w.Begin(t.Context(), wire.BeginRequest{IdleTimeout: 200 * time.Millisecond, Check: &wire.Check{Service: "shop", Action: "book", Payload: []byte(`1`)}})
	testkit.NoError(t, err)
	_, err = w.Enlist(t.Context(), checked.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: message("mail")}}})
	testkit.NoError(t, err)
	w.awaitFailures(checked.ID)
	if r := w.request("settle?service=shop", nil); !strings.Contains(r.body, "1 transaction with a check stays open") || strings.Contains(r.body, "<form") {
		t.Errorf("the form offers to settle: %s", r.body)
	}

	plain := w.submit("preparing", op("mail", "k"), op("shop", "k"))
	shop.answer("rollback", 503, "")
	b := newTab(t)
	b.open(w.console + "settle?service=shop")
	b.see("1 transaction with a check stays open", "1 undecided transaction")
	b.inspect("settle-checked")
	b.confirm("down")
	b.see("rolled back 1 transaction", "1 transaction with a check is still open")
	w.reach(plain, "aborted")

	// Forms from a node of an earlier version carry no confirmation.
	for page, form := range map[string]url.Values{
		"settle?service=shop":       {"reason": {"down"}, "active": {checked.ID}},
		"rollback?id=" + checked.ID: {"reason": {"down"}},
	} {
		if r := w.request(page, form); r.status < 400 {
			t.Errorf("%s: status %d", page, r.status)
		}
	}
	w.reach(checked.ID, "active")

	b.open(w.console + "transaction?id=" + checked.ID)
	b.see("Waiting for its check at shop", "never: its check decides")
	b.use("Roll back")
	b.see("local transaction may have committed", "1 message is never sent", "mail/book")
	b.inspect("rollback-checked")
	b.click("it has not committed")
	b.confirm("no order")
	w.reach(checked.ID, "aborted")
}
