//go:build integration

package console_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/console"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// visibleTargets is a script that expands the page, and returns the attribute of each visible control that it selects.
const visibleTargets = `(document.querySelectorAll("details:not([open]) > summary").forEach(e => e.click()),
	[...document.querySelectorAll(%q)].filter(e => (e.querySelector("button") ?? e).checkVisibility()).map(e => e.getAttribute(%q)))`

// explore clicks through the console from its first page, and adds the forms that it could submit to reached. It
// visits each transaction, service and unfinished state's list, and every other page once.
func (b *tab) explore(root string, reached map[string]bool) {
	b.t.Helper()
	type click struct{ page, link string }
	forms, seen := console.Forms(), map[string]bool{}
	var queue []click
	look := func(page string) {
		for _, action := range eval[[]string](b, visibleTargets, "form[method=post]", "action") {
			name, _, _ := strings.Cut(action, "?")
			reached[name] = true
		}
		for _, link := range eval[[]string](b, visibleTargets, `a[href]:not([href^="http"], [href^="#"])`, "href") {
			name, query, _ := strings.Cut(link, "?")
			values, err := url.ParseQuery(query)
			testkit.NoError(b.t, err)
			kind := map[string]string{"transaction": values.Get("id"), "service": values.Get("service"), "transactions": values.Get("state")}[name]
			if slices.Contains(forms, name) { // some links to a form have nothing to do
				values.Del("back")
				kind = values.Encode()
			}
			if !seen[name+" "+kind] && !slices.Contains([]string{"committed", "aborted", "all"}, kind) {
				seen[name+" "+kind], queue = true, append(queue, click{page, link})
			}
		}
	}
	b.open(root)
	look("")
	for ; len(queue) > 0; queue = queue[1:] {
		next := queue[0]
		switch name, _, _ := strings.Cut(next.link, "?"); {
		case reached[name]:
			continue
		case slices.Contains(forms, name):
			b.open(root + next.page)
			link := fmt.Sprintf(`[...document.links].find(e => e.getAttribute("href") == %q)`, next.link)
			b.await("%s", link)
			before := eval[string](b, `(setTimeout(() => %s.click()), String(performance.timeOrigin))`, link)
			b.await(`String(performance.timeOrigin) != %q`, before)
		default: // like a click, but without loading the page of the link again
			b.open(root + next.link)
		}
		look(next.link)
	}
}

// A new form needs a link, and a state here in which that link appears.
func TestEveryFormIsReachedFromTheFirstPage(t *testing.T) {
	t.Parallel()
	limits := withoutLeases()
	limits.DoubtUs = 1000
	troubled := newWorldOf(t, limits, 4)
	troubled.blockKey()
	troubled.instances("pods")
	troubled.service("stock").answer("commit", 409, `{"outcome":"rolled_back"}`)
	troubled.submit("hazard", op("stock", "k"))
	troubled.service("mail").answer("do", 503, "its id is below forgotten_below")
	troubled.service("bank").answer("commit", 503, `{"error":"the confirm of credit failed: no such account"}`)
	troubled.awaitFailures(troubled.submit("committed", message("mail")), troubled.submit("committing", op("bank", "k")))
	troubled.submit("active", op("bank", "k"))
	_, err := troubled.DrainMember(t.Context(), "n3", true)
	testkit.NoError(t, err)
	troubled.startRemoval("n4")

	restored := newWorld(t, 1)
	restored.restorePaused()

	b, reached := newTab(t), map[string]bool{}
	b.arrive(troubled.console+"cluster", "Stop draining", "Change leader", "Cancel removal")
	b.arrive(troubled.console, "failing to end a reservation", "did not end a transaction as decided")
	b.explore(troubled.console, reached)
	b.arrive(restored.console, "Idempotency keys may have been lost")
	b.explore(restored.console, reached)
	for _, form := range console.Forms() {
		if !reached[form] {
			t.Errorf("no click leads to the form %s", form)
		}
	}
}
