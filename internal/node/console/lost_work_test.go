//go:build integration

package console_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestOperatorsRollbackNamesTheOperatorAndTheReason(t *testing.T) {
	t.Parallel()
	for _, roles := range [][]string{nil, {"operate"}} {
		w := newWorld(t, 1, roles...)
		w.service("bank").answer("prepare", 503, "")
		id := w.submit("preparing", op("bank", "k"))
		role, want := "", "rolled back by an operator: ticket 7"
		var login []string
		if roles != nil {
			role, want, login = "operate", "rolled back by an operator (operate): ticket 7", []string{"Authorization", "Bearer " + w.tokens["operate"]}
		}
		w.request("rollback?id="+id, url.Values{"reason": {"ticket 7"}}, login...)
		w.reach(id, "aborted")
		for _, page := range []string{"transaction?id=" + id, "transactions?state=aborted"} {
			if _, body := w.refresh(role, page); !strings.Contains(body, want) || !strings.Contains(body, "Aborted: an operator rolled it back") {
				t.Errorf("%s does not say %q:\n%s", page, want, body)
			}
		}
	}
}

func TestUndecidedRowNamesAllLockedKeys(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("bank-a")
	w.service("bank-b").answer("prepare", 503, "")
	w.awaitFailures(w.submit("preparing", op("bank-a", "accounts/1"), op("bank-b", "accounts/7")),
		w.submit("preparing", op("bank-a", "a"), op("bank-a", "b"), op("bank-a", "c"), op("bank-a", "d"), op("bank-b", "z")))
	b := newTab(t)
	b.arrive(w.console+"transactions", "locks bank-b/accounts/7 locks bank-a/accounts/1", "locks bank-b/z locks bank-a/a locks bank-a/b and 2 more")
	b.inspect("undecided-keys")
}

func TestLostPartStaysVisibleWithItsReason(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, ids := w.owingBank("a")
	w.service("mail").answer("do", 503, "")
	mailed := w.submit("committed", message("mail"))
	w.awaitFailures(mailed)
	testkit.Must(w.Settle(t.Context(), ids[0], "2", wire.Settlement{Outcome: "rolled_back", Reason: "the disk burned"}))
	testkit.Must(w.Settle(t.Context(), mailed, "1", wire.Settlement{Outcome: "undone", Reason: "no such address"}))
	const lost, dropped = "Committed, but its changes at bank-b were counted as lost", "Committed, but its message to mail was dropped"

	b := newTab(t)
	b.arrive(w.console+"transactions?state=hazard", lost, "the disk burned")
	b.arrive(w.console+"findings", "the disk burned")
	b.inspect("finding-lost")
	testkit.Must(w.Resolve(t.Context(), ids[0], wire.Resolution{Note: "written off"}))
	b.arrive(w.console+"transactions?state=committed", lost, "Resolved: written off", dropped, "no such address")
	b.inspect("lost-parts")
	for id, want := range map[string]string{ids[0]: lost, mailed: dropped} {
		if b.open(w.console + "transaction?id=" + id); b.text("h1") != want {
			t.Errorf("the headline is %q, want %q", b.text("h1"), want)
		}
	}
}

func TestRetryDoesNotPassItsCallsOffAsTheBacklog(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank := w.service("bank")
	w.service("hung").answer("prepare", 503, "")
	bank.answer("prepare", 503, "")
	w.awaitFailures(w.submit("preparing", op("bank", "k")))
	for range 12 {
		testkit.Must(w.Submit(t.Context(), wire.Submission{
			Operations: []wire.Operation{op("bank", "k"), op("hung", "k")}, Wait: wire.WaitNone, Timeout: wire.MaxTimeout,
		}))
	}
	spec := testkit.Must(w.Service(t.Context(), "bank")).ServiceSpec
	spec.StatusURL = bank.URL + "/status" // for the probe, in case an ordinary retry comes first
	bank.answer("status", 200, `{"outcome":"unknown"}`)
	testkit.Must(w.PutService(t.Context(), spec))
	bank.answer("prepare", 200, `{"vote":"yes"}`)
	page := w.flashAfter("ask?service=bank", url.Values{})
	if !strings.Contains(page, "bank is responding.") || !strings.Contains(page, "transactions are still open there") {
		t.Errorf("the result of the retry:\n%s", page)
	}
}

// audited returns the number of changes that the audit trail has for an action.
func (w *world) audited(action string) (n int) {
	for _, e := range testkit.Must(w.Audit(w.t.Context(), wire.AuditQuery{})).Entries {
		if e.Action == action {
			n += max(e.Count, 1)
		}
	}
	return n
}

func TestBulkResultAgreesWithTheAuditTrail(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank, _ := w.owingBank("a", "b")
	for _, call := range []string{"prepare", "rollback", "do"} {
		bank.answer(call, 503, "")
	}
	w.submit("preparing", op("bank-a", "c"), op("bank-b", "c"))
	w.submit("preparing", op("bank-a", "d"), op("bank-b", "d"))
	testkit.Must(w.Submit(t.Context(), wire.Submission{Operations: []wire.Operation{op("bank-b", "alone")}, Wait: wire.WaitNone, Timeout: wire.MaxTimeout}))
	w.submit("committed", message("bank-b"))
	w.submit("committed", message("bank-b"))
	w.service("mail").answer("do", 503, "")
	w.awaitFailures(w.submit("committed", message("mail")))

	b := newTab(t)
	b.arrive(w.console+"service?service=bank-b", "Retry now")
	b.inspect("dead-service")
	b.use("Settle manually")
	b.click("as committed")
	b.click("No, or its data is lost")
	b.click("Drop them")
	b.confirm("fire")
	b.see("resolve what you settled")
	want := fmt.Sprintf("You settled %d branches, dropped %d messages and rolled back %d transactions.",
		w.audited("settle"), w.audited("drop"), w.audited("rollback"))
	if got := b.text("#flash"); !strings.Contains(got, want) {
		t.Errorf("the result is %q, but the audit trail says %q", got, want)
	}

	b.arrive(w.console+"settle?service=mail", "Drop them")
	if form := b.text("main"); strings.Contains(form, "stay listed") || strings.Contains(form, "reservation") {
		t.Errorf("the form for messages has advice for branches: %s", form)
	}
	b.click("Drop them")
	b.confirm("retired")
	b.see("You dropped 1 message.", "Nothing is open at mail.")
	if got := b.text("#flash"); strings.Contains(got, "resolve") {
		t.Errorf("there is nothing to resolve, but the result is %q", got)
	}
}

func TestRefusalSaysWhatItsPositionCounts(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("stock").answer("prepare", 200, `{"vote":"no","reason":"sold out","position":1}`)
	id := w.submit("aborted", op("stock", "a"), op("stock", "b"))
	const want = "position 1 among the operations at stock, counted from 0"
	if body := w.request("transaction?id="+id, nil).body; !strings.Contains(body, want) {
		t.Errorf("the page does not say %q:\n%s", want, body)
	}
}

func TestTailOfAnIDMayHaveHyphens(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("bank")
	id := w.submit("committed", op("bank", "k"))
	b := newTab(t)
	for _, page := range []string{"search?q=" + id[23:], "search?q=" + id[9:], "transaction?id=" + id[19:], "transactions?suffix=" + id[19:]} {
		b.open(w.console + page)
		b.see("Committed", id[28:])
	}
}
