//go:build integration

package console_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// arrive reloads a page until it shows the texts, because its data may be a second old.
func (b *tab) arrive(url string, texts ...string) {
	b.t.Helper()
	testkit.Poller{Interval: 200 * time.Millisecond}.Eventually(b.t, func() error {
		b.open(url)
		shown := b.text("main")
		if missing := slices.IndexFunc(texts, func(text string) bool { return !strings.Contains(shown, text) }); missing >= 0 {
			return fmt.Errorf("%s never shows %q:\n%s", url, texts[missing], shown)
		}
		return nil
	})
}

// listed waits until the page lists just these transactions, in this order.
func (b *tab) listed(ids ...string) {
	b.t.Helper()
	b.await(`[...document.querySelectorAll("tbody .id")].map(e => e.title).join() == %q`, strings.Join(ids, ","))
}

// refresh requests a page the way the script does.
func (w *world) refresh(role, page string) (int, string) {
	w.t.Helper()
	r := testkit.Request{URL: w.console + page, Header: http.Header{"Assent-Refresh": {"1"}}, NoRedirect: true}
	if role != "" {
		r.Header.Set("Authorization", "Bearer "+w.tokens[role])
	}
	return r.Send(w.t.Context(), w.t)
}

// badDay has one of everything that pages show.
type badDay struct {
	committed, refused, hazard, inDoubt, undoing string
	waiting                                      []string // 30 behind inDoubt; the last two wait for the first
}

func (w *world) badDay() (d badDay) {
	w.service("bank-a")
	bank, stock, invoicing := w.service("bank-b"), w.service("stock"), w.service(longName)
	d.committed = w.submit("committed", op("bank-a", "accounts/1"), op("bank-b", "accounts/2"))
	stock.answer("commit", 409, `{"outcome":"rolled_back"}`)
	d.hazard = w.submit("hazard", op("bank-a", "accounts/3"), op("stock", "sku/20"))
	stock.answer("prepare", 200, fmt.Sprintf(`{"vote":"no","reason":%q}`, "secret-words "+hostile))
	d.refused = w.submit("aborted", op("bank-a", "accounts/4"), op("stock", "sku/21"))
	bank.answer("commit", 503, "secret-words "+hostile+strings.Repeat("W", 100))
	d.inDoubt = w.submit("committing", op("bank-a", "accounts/5"), op("bank-b", hostile))

	invoicing.answer("undo", 503, "down for maintenance")
	stock.answer("do", 422, `{}`)
	first, second := op(longName, "invoices/1"), op("stock", "sku/22")
	first.Action, second.Action = "book", "book"
	d.undoing = w.submit("aborting", first, second)

	d.waiting = append(d.waiting, w.submit("active", op("bank-a", "accounts/6"), op("bank-b", hostile)))
	for range 27 {
		d.waiting = append(d.waiting, w.submit("active", op("bank-b", hostile)))
	}
	for range 2 {
		d.waiting = append(d.waiting, w.submit("active", op("bank-a", "accounts/6")))
	}
	return d
}

// deadlock has two clients lock two keys in opposite orders.
func (w *world) deadlock(service string, keys [2]string) {
	lock := func(ctx context.Context, id string, step uint32, key string) error {
		_, err := w.Enlist(ctx, id, wire.Step{Number: step, Locks: []wire.ServiceLock{{Service: service, DeclaredLock: wire.DeclaredLock{Key: key}}}})
		return err
	}
	var ids [2]string
	for i, key := range keys {
		tx, err := w.Begin(w.t.Context(), wire.BeginRequest{Timeout: patience, IdleTimeout: patience})
		testkit.NoError(w.t, err)
		ids[i] = tx.ID
		testkit.NoError(w.t, lock(w.t.Context(), tx.ID, 1, key))
		// Within one millisecond, the random ids would decide which transaction is older.
		beganMs := time.Now().UnixMilli()
		testkit.Await(w.t, "the clock advances", func() bool { return time.Now().UnixMilli() > beganMs })
	}
	var younger sync.WaitGroup
	younger.Go(func() { w.t.Log("the younger's step:", lock(w.t.Context(), ids[1], 2, keys[0])) }) // one of the two loses
	testkit.Await(w.t, "the younger waits", func() bool {
		tx, err := w.Transaction(w.t.Context(), ids[1])
		return err == nil && tx.WaitsFor != nil
	})
	_ = lock(w.t.Context(), ids[0], 2, keys[1])
	younger.Wait()
	for _, id := range ids {
		_, err := w.Rollback(w.t.Context(), id)
		testkit.NoError(w.t, err)
	}
}

func TestPagesExplainTheirEmptyState(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	b := newTab(t)
	for page, text := range map[string]string{
		"transactions": "No transaction is open",
		"waits":        "No transaction is waiting",
		"deadlocks":    "no recent deadlocks",
		"services":     "No service is registered",
		"cluster":      "Every shard has a leader. This is a single-node cluster",
		"audit":        "No changes have been recorded",
	} {
		b.arrive(w.console+page, text)
		b.inspect("empty-" + page)
	}
}

func TestPagesShowFailuresWaitsAndHazards(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	d := w.badDay()
	w.deadlock("bank-a", [2]string{hostile, "accounts/12"})
	_, err := w.Rollback(wire.WithCaller(t.Context(), wire.Caller{Name: hostile, Others: true, Reason: "because " + hostile}), d.waiting[1])
	testkit.NoError(t, err)
	b := newTab(t)
	for _, page := range [][]string{
		{"transactions", "transactions", "Open 31 Active 29 Preparing 0 In doubt 2 Hazards 1", "Committed, but bank-b has not acknowledged it", "Waiting for a key bank-b/" + hostile},
		{"in-doubt", "transaction?id=" + d.inDoubt, "secret-words", "Blocks 29 transactions", "Attempts", "Next retry", "so far", "Settle manually"},
		{"undoing", "transaction?id=" + d.undoing, longName + " has not undone its action", "book, before the commit", "undo " + longName + "/book", "down for maintenance"},
		{"hazard", "transaction?id=" + d.hazard, "stock rolled back instead of committing", "Resolve"},
		{"", "transaction?id=" + d.refused, "Aborted: stock voted no", hostile},
		{"", "transaction?id=" + d.waiting[0], "Waiting for bank-b/" + hostile, "Roll back"},
		{"waits", "waits", "29 transactions are blocked by 1 other", "bank-b has not acknowledged it. Blocks 29", hostile, "bank-a/accounts/6", "22 more"},
		{"", "search?q=" + d.hazard[30:], "enter at least its last 8 characters"},
		{"", "waits?service=stock", "No transaction is waiting"},
		{"deadlocks", "deadlocks", "waited for bank-a/" + hostile, "waited for bank-a/accounts/12"},
		{"services", "services", "4 services are registered. 2 are failing", "oldest", "secret-words", longName},
		{"audit", "audit", hostile + " Rolled back", "because " + hostile, "Registered stock"},
	} {
		b.arrive(w.console+page[1], page[2:]...)
		if page[0] != "" {
			b.inspect(page[0])
		}
	}
}

func TestBrowsingWithoutScriptBehindPrefix(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	d := w.badDay()
	console := w.behindPrefix()
	b := newTab(t)
	b.withoutScript()

	open := slices.Sorted(slices.Values(append([]string{d.inDoubt, d.undoing}, d.waiting...)))
	b.open(console + "transactions")
	b.listed(open[:25]...)
	b.click("Next page")
	b.listed(open[25:]...)
	b.click("In doubt")
	b.listed(slices.Sorted(slices.Values([]string{d.inDoubt, d.undoing}))...)
	b.fill("service", "bank-b")
	b.click("Apply")
	b.listed(d.inDoubt)
	b.click("Committed")
	b.listed(d.committed)
	b.fill("age", "1h")
	b.click("Apply")
	b.see("No transaction matches")
	b.click("Transactions")
	b.listed(open[:25]...)
	b.fill("reason", "VOTED_NO")
	b.click("Apply")
	b.listed(d.refused)

	b.fill("q", " "+d.hazard)
	b.press("\r")
	b.see("Timeline")
	if strings.Contains(b.text("main"), "secret-payload") {
		t.Error("the payload is not folded")
	}
	b.click("Payloads")
	b.see("secret-payload")

	b.click("Waits")
	b.click("23 more")
	b.see("1 to 25 of 28")
	b.click("Next page")
	b.see("26 to 28 of 28")
	for _, step := range [][2]string{{"Deadlocks", "no recent deadlocks"}, {"Services", "4 services"}, {"Cluster", "Shard 0"}, {"Audit", "Registered"}} {
		b.click(step[0])
		b.see(step[1])
	}
}

// The role that may read data goes first, so the other roles are served from the data cached
// for it.
func TestPagesShowWhatTheRoleAllows(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1, "read-data", "read", "operate", "submit")
	d := w.badDay()
	for page, secret := range map[string]string{
		"transaction?id=" + d.hazard:  "secret-payload",
		"transaction?id=" + d.undoing: "secret-result",
		"transaction?id=" + d.inDoubt: "secret-words",
		"transaction?id=" + d.refused: "secret-words",
		"transactions":                "secret-words",
		"transactions?key=sku/21":     "secret-words",
		"services":                    "secret-words",
		"waits":                       "",
		"deadlocks":                   "",
		"cluster":                     "",
		"audit":                       "",
	} {
		testkit.Await(t, page+" shows "+secret, func() bool {
			_, body := w.refresh("read-data", page)
			return strings.Contains(body, secret)
		})
		for role, want := range map[string]int{"read": 200, "operate": 200, "submit": 403, "": 303} {
			status, body := w.refresh(role, page)
			if status != want || strings.Contains(body, "secret-") {
				t.Errorf("%s as %q: %d, want %d and no data\n%s", page, role, status, want, body)
			}
			if _, main, _ := strings.Cut(body, "<main"); role == "read" && strings.Contains(main, "back=") {
				t.Errorf("%s offers a reader an action", page)
			}
		}
	}
}

func TestInvalidQueryParametersReturn400(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for _, page := range []string{
		"transaction", "transaction?id=7", "transactions?state=gone", "transactions?age=old", "transactions?age=-1s",
		"transactions?after=x", "transactions?within=soon", "transactions?label=order", "transactions?label=a%3D1&label=a%3D2", "transactions?suffix=xyz",
		"transactions?key=a//b", "transactions?key=a&state=gone", "transactions?key=a&after=x", "search", "search?q=%20", "search?q=%01",
		"services?after=-1", "waits?after=x", "deadlocks?after=1e3", "cluster?after=x", "audit?after=x",
	} {
		if status, body := w.refresh("", page); status != 400 {
			t.Errorf("%s: %d\n%s", page, status, body)
		}
	}
}

func TestThousandServicesArePaginated(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	last := w.service("zoo")
	last.answer("prepare", 503, "closed")
	var registering errgroup.Group
	registering.SetLimit(32)
	for i := range 1000 {
		registering.Go(func() error {
			_, err := w.PutService(t.Context(), wire.ServiceSpec{Name: fmt.Sprintf("shop-%03d", i), Actions: []wire.Action{{Name: "book", DoURL: last.URL + "/do"}}})
			return err
		})
	}
	testkit.NoError(t, registering.Wait())
	w.submit("preparing", op("zoo", "cage"))
	b := newTab(t)
	b.tolerate("status of 503") // a snapshot may time out on a busy machine, and the page then refreshes itself
	b.arrive(w.console+"services", "zoo", "1 to 25 of 1,001")
	b.fill("name", "Shop-7")
	b.press("\r")
	b.see("1 to 25 of 100,")
	b.click("Next page")
	b.see("26 to 50 of 100,", "shop-725")
	b.arrive(w.console+"services?after=9223372036854775807", "977 to 1,001 of 1,001")
}

func TestClusterPageShowsNodeAndQuorumLoss(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	b := newTab(t)
	b.arrive(w.console+"cluster", "Every shard has a leader. All 3 nodes are up", "up to date", "Change leader", "Drain", "rack-3")
	testkit.NoError(t, w.nodes[2].Close())
	b.see("Every shard has a leader. 1 of 3 nodes is down: n3. If another fails, 3 shards may stop")
	w.service("bank")
	b.await(`/n3\s+down, \d+ entr(y|ies) behind/.test(document.getElementById("shard-0").innerText)`)
	b.inspect("cluster")
	testkit.NoError(t, w.nodes[1].Close())
	b.see("3 shards have no leader. 2 of 3 nodes are down")
	for _, page := range []string{"waits", "services"} {
		if status, body := w.refresh("", page); status != 503 {
			t.Errorf("%s without a quorum: status %d, want 503\n%s", page, status, body)
		}
	}
}
