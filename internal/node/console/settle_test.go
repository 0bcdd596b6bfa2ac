//go:build integration

package console_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestSettledWorkIsFollowedFromItsKeysToItsNote(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, ids := w.owingBank("a", "b")
	b, second := newTab(t), newTab(t)
	b.arrive(w.console, "2 transactions are waiting for bank-b")
	// The finding is folded until it becomes critical, and its summary has the same words as the link.
	b.open(eval[string](b, `[...document.querySelectorAll("main a")].find(a => a.textContent == "2 transactions").href`))
	b.see("locks bank-b/a", "locks bank-b/b")
	b.inspect("locked-keys")
	b.arrive(w.console+"transaction?id="+ids[0], "bank-b/a exclusive Locked bank-a/a exclusive Released")
	b.inspect("locked-key")

	for _, operator := range []*tab{b, second} {
		operator.open(w.console + "settle?service=bank-b")
		operator.click("as committed")
	}
	b.confirm("fire")
	b.see("You settled 2 branches.")
	second.confirm("fire too")
	second.see("was already settled, so nothing has changed")

	b.arrive(w.console+"transactions?state=hazard", "Settled manually as committed at bank-b, whose data is not checked yet")
	b.inspect("hazards")
	second.open(w.console + "resolve?id=" + slices.Min(ids))
	b.use("Resolve…")
	b.confirm("matches " + hostile)
	b.listed(slices.Max(ids))
	second.confirm("late")
	second.see("was already resolved")
	b.arrive(w.console+"transactions?state=committed", "Resolved: matches "+hostile)
	b.arrive(w.console+"transaction?id="+slices.Min(ids), "Resolved matches "+hostile)
	b.inspect("resolved")
}

func TestUndoThatStaysInEffectHasAHeadline(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("hotel").answer("undo", 503, "")
	w.service("full").answer("do", 422, `{}`)
	id := w.submit("aborting", step("hotel"), step("full"))
	b := newTab(t)
	b.arrive(w.console+"transaction?id="+id, "503")
	b.use("Settle manually")
	b.click("They stay in effect")
	b.confirm("kept")
	b.see("Aborted, but the action of hotel stays in effect")
}

// With one shard, the 600 settlements are more than the trail keeps. With three, they are spread over three trails.
func TestBulkSettlementIsOneAuditEntry(t *testing.T) {
	t.Parallel()
	for nodes, bulk := range map[int]int{1: 600, 3: 30} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			w := newWorld(t, nodes)
			_, earlier := w.owingBank("a", "b")
			for i, id := range earlier {
				_, err := w.Settle(t.Context(), id, "2", wire.Settlement{Outcome: "committed", Reason: fmt.Sprint("ticket ", i), Force: true})
				testkit.NoError(t, err)
			}
			branches := make([]string, bulk)
			var submitting errgroup.Group
			submitting.SetLimit(32)
			for i := range branches {
				submitting.Go(func() error {
					ops := []wire.Operation{op("bank-a", fmt.Sprint(i)), op("bank-b", fmt.Sprint(i))}
					if i%2 == 1 {
						slices.Reverse(ops)
					}
					tx, err := w.Submit(t.Context(), wire.Submission{Operations: ops, Wait: wire.WaitDecided, Timeout: wire.MaxTimeout})
					branches[i] = fmt.Sprintf("%s/%d", tx.ID, 2-i%2)
					return err
				})
			}
			testkit.NoError(t, submitting.Wait())
			form := url.Values{"reason": {"fire"}, "force": {"yes"}, "commit": {"committed"}, "commit.branches": {strings.Join(branches, " ")}}
			if r := w.request("settle", form); r.status != 303 {
				t.Fatalf("%+v", r)
			}

			var got []string
			for q := (wire.AuditQuery{PageSize: 1}); len(got) < 3; {
				page, err := w.Audit(t.Context(), q)
				testkit.NoError(t, err)
				got, q.PageToken = append(got, fmt.Sprint(page.Entries[0].Reason, " ", page.Entries[0].Count)), page.NextPageToken
			}
			if slices.Sort(got); !slices.Equal(got, []string{fmt.Sprint("fire ", bulk), "ticket 0 0", "ticket 1 0"}) {
				t.Errorf("the newest entries are %q", got)
			}
			b := newTab(t)
			b.arrive(w.console+"audit", fmt.Sprintf("Settled %d branches", bulk), "ticket 0", "ticket 1")
			if nodes > 1 {
				eval[bool](b, `document.querySelector(".changes").open = true`)
				b.see(branches[0][28:36])
				b.inspect("audit-bulk")
			}
		})
	}
}
