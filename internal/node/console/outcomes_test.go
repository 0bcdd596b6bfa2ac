//go:build integration

package console_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestAuditNamesAChangedRate(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("bank")
	for _, c := range []struct{ rate, want string }{
		{"0.5", "calls a second from unlimited to 0.5"}, {"0", "calls a second from 0.5 to unlimited"},
	} {
		w.request("rate?service=bank", url.Values{"reason": {"quota"}, "rate": {c.rate}})
		if got := testkit.Value(w.Audit(t.Context(), wire.AuditQuery{}))(t).Entries[0].Detail; got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestSecondAcceptanceOfALossChangesNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.restorePaused()
	for _, c := range []struct{ form, want string }{
		{"This ends that early", "The loss is accepted"}, {"is not rejecting", "nothing has changed"},
	} {
		testkit.Await(t, c.form, func() bool { return strings.Contains(w.request("accept-loss", nil).body, c.form) })
		flash := w.request("accept-loss", url.Values{"reason": {"no retries"}}).cookies[0]
		if page := w.request("cluster", nil, "Cookie", flash.Name+"="+flash.Value).body; !strings.Contains(page, c.want) {
			t.Errorf("%q is not in %s", c.want, page)
		}
	}
}

func TestRemovalFormSaysWhatRemains(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	testkit.Await(t, "the form warns", func() bool {
		return strings.Contains(w.request("remove-node?node=n3", nil).body, "only 2 of 3 voters. The cluster then survives no failure")
	})
}
