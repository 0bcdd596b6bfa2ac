//go:build integration

package console_test

import (
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRefreshKeepsFocusAndShowsStaleness(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("archive")
	keyless := op("archive", "")
	keyless.Locks = nil
	w.submit("committed", keyless)
	node, err := url.Parse(w.URL())
	testkit.NoError(t, err)
	proxy := porttest.NewServer(t, httputil.NewSingleHostReverseProxy(node))
	defer proxy.Close()

	b := newTab(t)
	b.tolerate("net::ERR_")
	b.open(proxy.URL)
	b.tabTo("archive")
	b.press("\r")
	w.owingBank("a")
	w.submit("active", op("bank-b", "a"))
	w.submit("committed", keyless) // the notice lasts a minute
	b.see("Critical", hostile)
	if !eval[bool](b, `document.activeElement.matches("#no_keys-archive[open] > summary") && /^\d+ findings? need/.test(document.title)`) {
		t.Error("the refresh lost the focus, closed a part, or kept the title")
	}

	if n := eval[int](b, `(() => {
		let asked = 0;
		const real = fetch;
		window.fetch = (...args) => (asked++, real(...args));
		Object.defineProperty(document, "hidden", {value: true, configurable: true});
		document.dispatchEvent(new Event("visibilitychange"));
		delete document.hidden;
		return asked;
	})()`); n != 0 {
		t.Errorf("a hidden page sent %d requests", n)
	}
	proxy.Close()
	b.see("old. The node is not responding.", "Critical")
}
