//go:build integration

package console_test

import (
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRemovalNamesTheMessageThatDelaysIt(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("mail")
	later := message("mail")
	later.Delay = 24 * time.Hour
	id := w.submit("committed", later)

	b := newTab(t)
	b.arrive(w.console+"service?service=mail", "1 message is pending")
	b.use("Drain and remove")
	b.see("1 pending message still has to be delivered or dropped", id[28:], "mail/book, due in")
	b.inspect("remove-pending")
	b.confirm("retired")
	b.see("It will be removed once 1 pending message is delivered or dropped", "It is draining")
	b.inspect("draining-page")
	b.arrive(w.console+"remove?service=mail", "Already done")
	b.arrive(w.console+"audit", "Began removing mail")
	b.arrive(w.console+"services", "Draining", "waits for 1 pending message")
	b.inspect("draining-row")
	b.use("1 pending message")
	b.listed(id)
	b.see("mail/book is due at")
}

func TestRepeatedFormsAreAlreadyDone(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, withoutLeases(), 1)
	w.service("old")
	w.instances("bank")
	w.service("mail").answer("do", 503, "")
	id := w.submit("committed", message("mail"))
	w.awaitFailures(id)
	for _, page := range []string{"drop?branch=1&id=" + id, "remove?service=old", "remove-instance?service=bank&instance=pod-1:7081"} {
		action, form := w.openForm(page), url.Values{"reason": {"twice"}}
		if first := w.flashAfter(action, form); strings.Contains(first, "Already done") {
			t.Errorf("%s is already done the first time", page)
		}
		for how, body := range map[string]string{"repeated": w.flashAfter(action, form), "opened again": w.request(page, nil).body} {
			if !strings.Contains(body, "Already done") {
				t.Errorf("%s, %s:\n%s", page, how, body)
			}
		}
	}
	_, repeated := w.DeleteService(t.Context(), "old")
	_, read := w.Service(t.Context(), "old")
	for _, err := range []error{repeated, read} {
		if p, ok := errors.AsType[*reason.Error](err); !ok || !strings.Contains(p.Hint, "removed") {
			t.Errorf("%#v does not suggest a removal", err)
		}
	}
}

func TestAuditTrailKeepsNamesWholeAndTellsARateFromARegistration(t *testing.T) {
	t.Parallel()
	const user = "sso:on-call-payments"
	w := newWorld(t, 1)
	w.service("bank")
	ctx := wire.WithCaller(t.Context(), wire.Caller{Name: user, Reason: strings.Repeat("a long reason ", 20)})
	testkit.Must(w.PutService(ctx, wire.ServiceSpec{Name: "bank", CallsPerSecond: new(5.0)}))
	b := newTab(t)
	b.arrive(w.console+"audit", "Declared the rate of bank", "calls a second from unlimited to 5")
	b.inspect("audit-rate")
	b.screen(desktop, "light")
	if lines := eval[int](b, `(cell => {
		const texts = document.createTreeWalker(cell, NodeFilter.SHOW_TEXT), range = new Range();
		range.selectNode(texts.nextNode());
		return range.getClientRects().length;
	})(document.querySelector("[data-l=User]"))`); lines != 1 {
		t.Errorf("%s takes %d lines", user, lines)
	}
}

func TestReasonIsMeasuredInBytes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("bank")
	fits := strings.Repeat("ü", wire.MaxReasonBytes/2)
	b := newTab(t)
	b.open(w.console + "rate?service=bank")
	for text, want := range map[string]string{fits: "", fits + "ü": "Shorten the reason: it has 1026 bytes, and at most 1024 are allowed."} {
		if got := eval[string](b, `(box => {
			box.value = %q;
			box.dispatchEvent(new Event("input", {bubbles: true}));
			return box.validationMessage;
		})(document.getElementById("reason"))`, text); got != want {
			t.Errorf("for %d bytes, the box says %q", len(text), got)
		}
	}
	if r := w.request("rate?service=bank", url.Values{"rate": {"1"}, "reason": {fits}}); r.status != 303 {
		t.Errorf("a reason that fits the box is rejected: %+v", r)
	}
}
