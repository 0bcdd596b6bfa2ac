//go:build integration

package console_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// tabTo presses Tab until the focus is on the control with this text or label.
func (b *tab) tabTo(text string) {
	b.t.Helper()
	b.see(text)
	for range 60 {
		if eval[bool](b, `(e => e.matches("a, button, input, textarea, summary") && (e.labels?.[0] ?? e).textContent.includes(%q))(document.activeElement)`, text) {
			return
		}
		b.press("\t")
	}
	b.t.Fatalf("the keyboard does not reach %q", text)
}

// use presses Enter on a link or button, and waits for the next page.
func (b *tab) use(text string) {
	b.t.Helper()
	b.tabTo(text)
	b.send("\r")
}

// send types keys that lead to another page, and waits for it.
func (b *tab) send(keys string) {
	b.t.Helper()
	before := eval[string](b, `String(performance.timeOrigin)`)
	b.press(keys)
	b.await(`String(performance.timeOrigin) != %q`, before)
}

// confirm gives a reason and sends the form, by keyboard.
func (b *tab) confirm(reason string) {
	b.t.Helper()
	b.tabTo("Reason")
	b.send(reason + "\t\r")
}

func (w *world) wantAudit(action, by, reason string) {
	w.t.Helper()
	page, err := w.Audit(w.t.Context(), wire.AuditQuery{})
	testkit.NoError(w.t, err)
	if !slices.ContainsFunc(page.Entries, func(e wire.AuditEntry) bool { return e.Action == action && e.By == by && e.Reason == reason }) {
		w.t.Errorf("no %s by %q for %q in %+v", action, by, reason, page.Entries)
	}
}

// awaitFailures waits until each transaction has a branch whose call has failed.
func (w *world) awaitFailures(ids ...string) {
	w.t.Helper()
	for _, id := range ids {
		testkit.Await(w.t, "a call fails", func() bool {
			tx, _ := w.Transaction(w.t.Context(), id)
			return slices.ContainsFunc(tx.Branches, func(b wire.Branch) bool { return b.LastError != "" })
		})
	}
}

// owingBank submits one transfer from bank-a to bank-b for each key. bank-b does not
// acknowledge the commits.
func (w *world) owingBank(keys ...string) (bank *service, ids []string) {
	w.t.Helper()
	w.service("bank-a")
	bank = w.service("bank-b", "one_phase", "tombstone")
	bank.answer("commit", 503, "secret-answer "+hostile)
	for _, key := range keys {
		ids = append(ids, w.submit("committing", op("bank-a", key), op("bank-b", key)))
	}
	w.awaitFailures(ids...)
	return bank, ids
}

func TestKeysOfALostServiceAreFreedFromTheFirstPage(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, "operate")
	bank, committed := w.owingBank("accounts/1", "accounts/2", hostile)
	bank.Close()
	preparing := w.submit("preparing", op("bank-a", "accounts/3"), op("bank-b", "accounts/3"))
	waiting := w.submit("active", op("bank-a", "accounts/4"), op("bank-b", "accounts/1"))
	w.awaitFailures(preparing)

	b := newTab(t)
	b.open(strings.TrimSuffix(w.behindPrefix(), "console/"))
	b.inspect("login")
	b.fill("token", w.tokens["operate"])
	b.use("Log in")
	b.see("Critical", "3 transactions are waiting for bank-b to acknowledge")
	b.use("Retry now")
	b.see("bank-b is still not responding", "bank-b has not responded for")
	b.inspect("findings")
	b.use("Settle manually")
	b.see("4 keys are unlocked", "3 committed branches", "2 undecided transactions", "unlocks keys at other services", hostile)
	b.inspect("settle")
	b.tabTo("as committed")
	b.press(" ")
	b.confirm("fire")
	b.see("You settled 4 branches and rolled back 2 transactions.", "The locks are released")
	for _, id := range committed {
		w.reach(id, "committed")
	}
	w.reach(preparing, "aborted")
	w.reach(waiting, "aborted")
	testkit.Await(t, "no key is held", func() bool {
		page, err := w.Locks(t.Context(), wire.LockQuery{})
		return err == nil && len(page.Locks) == 0
	})
	w.wantAudit("settle", "operate", "fire")
	w.wantAudit("rollback", "operate", "fire")

	b.use("Resolve all")
	b.confirm("ok")
	b.see("You resolved")
	b.await(`!document.getElementById("hazard-bank-b")`)
	w.wantAudit("resolve", "operate", "ok")
	b.inspect("calm")
	b.use("Log out")
	b.use("Assent")
	b.see("Use an API token")
}

func TestSettleReportsFailuresAndMatchesPreview(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank, ids := w.owingBank("a", "b")
	bank.answer("undo", 503, "")
	w.service("full").answer("prepare", 503, "")
	booked := w.submit("preparing", wire.Operation{Service: "bank-b", Action: "book", Payload: []byte(`{}`), After: []uint32{}}, op("full", "k"))
	testkit.Await(t, "it is booked", func() bool {
		tx, err := w.Transaction(t.Context(), booked)
		return err == nil && slices.ContainsFunc(tx.Branches, func(b wire.Branch) bool { return b.State == "done" })
	})
	_, err := w.Rollback(t.Context(), booked)
	testkit.NoError(t, err)
	bank.answer("prepare", 503, "")
	bank.answer("rollback", 503, "")
	alone, err := w.Submit(t.Context(), wire.Submission{Operations: []wire.Operation{op("bank-b", "c")}, Wait: wire.WaitNone, Timeout: wire.MaxTimeout})
	testkit.NoError(t, err)
	if r := w.request("settle?branch=1&id="+alone.ID, nil); !strings.Contains(r.body, "Your answer becomes the decision") {
		t.Errorf("the form for a transaction in one phase: %+v", r)
	}

	b := newTab(t)
	b.tolerate("status of 409")
	b.open(w.console + "settle?service=bank-b")
	later := w.submit("preparing", op("bank-a", "d"), op("bank-b", "d"))
	_, err = w.Settle(t.Context(), ids[0], "2", wire.Settlement{Outcome: "committed", Reason: "somebody else"})
	testkit.NoError(t, err)
	b.click("No, or its data is lost")
	b.click("as lost")
	b.click("They are undone")
	b.confirm("gone")
	b.see("1 step failed", "You settled 3 branches", ids[0][28:], "1 transaction is still open")
	b.inspect("failures")
	w.reach(ids[1], "hazard")
	w.reach(alone.ID, "aborted")
	w.reach(booked, "aborted")
	w.reach(later, "preparing")
}

func TestFormsWorkWithoutJavaScript(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank, ids := w.owingBank("a", "b")
	waiting := w.submit("active", op("bank-b", "a"))
	bank.Close()
	b := newTab(t)
	b.tolerate("status of 400")
	b.withoutScript()

	b.open(w.console + "rollback?id=" + waiting)
	b.confirm(" ")
	b.see("The reason is missing")
	w.reach(waiting, "active")
	b.confirm("late")
	w.reach(waiting, "aborted")
	w.wantAudit("rollback", "", "late")

	b.open(w.console + "settle?branch=2&id=" + ids[0])
	b.see("bank-b/a")
	b.click("as committed")
	b.confirm("seen")
	w.reach(ids[0], "committed")
	b.open(w.console + "resolve?id=" + ids[0])
	b.confirm("ok")
	w.wantAudit("resolve", "", "ok")

	bank.answer("commit", 200, `{"outcome":"committed"}`)
	moved := porttest.NewServer(t, bank.Config.Handler)
	defer moved.Close()
	b.open(w.console + "address?service=bank-b")
	b.fill(bank.URL, moved.URL+"/path")
	b.confirm("moved")
	b.see("is not a valid address")
	b.fill(bank.URL, moved.URL)
	b.use("Change address") // the reason is still there
	w.reach(ids[1], "committed")
	b.use("Undo")
	b.confirm("no")
	if s, err := w.Service(t.Context(), "bank-b"); err != nil || s.CommitURL != bank.URL+"/commit" || s.Actions[0].UndoURL != bank.URL+"/undo" {
		t.Errorf("after the undo: %+v, %v", s, err)
	}
}

func TestResolveRunsOrDropsHeldActions(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("mail")
	w.service("stock").answer("commit", 409, `{"outcome":"rolled_back"}`)
	b := newTab(t)
	for choice, state := range map[string]wire.BranchState{"Run them": "done", "Drop them": "dropped"} {
		id := w.submit("hazard", op("stock", "k"), wire.Operation{Service: "mail", Action: "book", Payload: []byte(`{}`), AfterCommit: true})
		b.open(w.console)
		b.use("Resolve…")
		b.click(choice)
		b.confirm("ok")
		testkit.Await(t, "the action is "+string(state), func() bool {
			tx, err := w.Transaction(t.Context(), id)
			return err == nil && !tx.Hazard && tx.Branches[1].State == state
		})
	}
}

// blockKey returns a transaction whose doubted action blocks the key order/1. The world needs a short DoubtUs.
func (w *world) blockKey() string {
	pay := w.service("pay")
	pay.answers.Store("/do", func(first http.ResponseWriter) {
		pay.answer("do", 422, `{"error":"declined"}`)
		first.WriteHeader(http.StatusServiceUnavailable)
	})
	order := wire.Submission{IdempotencyKey: "order/1", Operations: []wire.Operation{{Service: "pay", Action: "book", Payload: []byte(`{}`)}}}
	id := testkit.Value(w.Submit(w.t.Context(), order))(w.t).ID
	w.reach(id, "hazard")
	return id
}

func TestIdempotencyKeyIsFreedEvenAfterAPlainResolve(t *testing.T) {
	t.Parallel()
	brief := shard.DefaultConfig()
	brief.DoubtUs = 1000
	w := newWorldOf(t, brief, 1)
	id := w.blockKey()
	b := newTab(t)
	b.open(w.console + "transaction?id=" + id)
	b.use("Resolve…")
	b.see("idempotency key blocked")
	b.confirm("seen")
	b.open(w.console + "transaction?id=" + id)
	b.use("Free the key…")
	b.see("order/1", id+"/1/do")
	b.confirm("no such charge")
	b.see("You freed the idempotency key")
	if got, err := w.KeyOutcome(t.Context(), "order/1"); err != nil || got.State != wire.KeyAborted {
		t.Errorf("the key is %s, %v", got.State, err)
	}
}

func TestFormsTransferLeadershipDrainAndUndrain(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.service("bank-a")
	b := newTab(t)
	b.tolerate("status of 400", "status of 503")
	testkit.Await(t, "the lead is moved", func() bool { // the target may not have caught up yet
		b.open(w.console + "transfer?shard=1")
		if b.text("legend") == "" {
			return false
		}
		b.tabTo("Leads")
		b.press(" ")
		b.confirm("busy")
		return strings.Contains(b.text("#flash"), "Leadership of shard 1 is transferred")
	})
	w.wantAudit("transfer", "", "busy")

	b.open(w.console + "drain?node=n2")
	b.confirm("kernel")
	w.wantAudit("drain", "", "kernel")
	testkit.Await(t, "n2 is drained", func() bool {
		c, _ := w.Cluster(t.Context())
		return slices.ContainsFunc(c.Members, func(m wire.Member) bool { return m.Name == "n2" && m.Draining })
	})
	b.use("Undo")
	b.confirm("back")
	w.wantAudit("undrain", "", "back")
}

func TestNewWorkForALostServiceIsStoppedBeforeSettling(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	bank, _ := w.owingBank("a")
	bank.Close()
	w.awaitFailures(w.submit("preparing", op("bank-a", "b"), op("bank-b", "b")))

	b := newTab(t)
	b.open(w.console + "settle?service=bank-b")
	b.use("Remove the service first")
	b.see("2 open transactions")
	b.confirm("fire")
	b.see("bank-b no longer accepts new work", "2 keys are unlocked")
	if _, err := w.Submit(t.Context(), wire.Submission{Operations: []wire.Operation{op("bank-b", "c")}, Wait: wire.WaitNone}); err == nil {
		t.Error("new work was accepted")
	}
	b.click("If you are not sure")
	b.confirm("fire")
	b.see("The locks are released", "If the data has not been checked")

	b.open(w.console + "remove?service=bank-a&back=settle%3Fservice%3Dbank-a")
	b.confirm("retired")
	testkit.Await(t, "bank-a is removed", func() bool {
		_, err := w.Service(t.Context(), "bank-a")
		return err != nil
	})
}

func TestNewLeaderDoesNotReportALostServiceAsResponding(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	bank, _ := w.owingBank("a")
	bank.answers.Store("/commit", func(http.ResponseWriter) { <-t.Context().Done() })
	next := 0
	testkit.Await(t, "a leader knows of no failed call", func() bool {
		next++
		for shard := range uint32(len(w.nodes)) {
			_, _ = w.TransferShard(t.Context(), shard, []string{"n1", "n2"}[next%2]) // the next round retries
		}
		body := w.request("settle?service=bank-b", nil).body
		if strings.Contains(body, "bank-b is responding") {
			t.Fatal("the page says that bank-b is responding")
		}
		return strings.Contains(body, "No call to bank-b has succeeded or failed yet")
	})
}

func TestABranchThatVotedNoIsSettledToo(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank, _ := w.owingBank()
	bank.answer("prepare", 200, `{"vote":"no","code":"sold_out"}`)
	bank.answer("rollback", 503, "")
	id := w.submit("aborting", op("bank-a", "a"), op("bank-b", "a"))
	w.awaitFailures(id)

	b := newTab(t)
	b.open(w.console + "transaction?id=" + id)
	b.see("Settle manually", "Refusal code", "sold_out")
	b.open(w.console + "settle?service=bank-b")
	b.see("1 key is unlocked", "1 aborted branch")
	b.confirm("gone")
	w.reach(id, "aborted")
}
