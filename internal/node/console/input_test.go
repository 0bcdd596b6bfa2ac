//go:build integration

package console_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestLoginAcceptsPastedTokenForms(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1, "read")
	token := w.tokens["read"]
	for _, pasted := range []string{"Bearer " + token, `"` + token + `"`, "\ufeff" + token + "\u200b\r\n", "Authorization: bearer " + token} {
		if r := w.request("login", url.Values{"token": {pasted}}); len(r.cookies) != 1 || r.cookies[0].Value != token {
			t.Errorf("%q: status %d, cookies %v", pasted, r.status, r.cookies)
		}
	}
	if r := w.request("login", url.Values{"token": {"sha256:00ff"}}); r.status != 400 || !strings.Contains(r.body, "is the hash") {
		t.Errorf("a hash: %+v", r)
	}
}

func TestLargeJWTIsSplitAcrossCookies(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1, "read")
	jwt := w.sso.Sign(map[string]any{"groups": []string{"ops", strings.Repeat("g", 6000)}})
	if len(jwt) < 8<<10 {
		t.Fatalf("the JWT has only %d bytes", len(jwt))
	}
	b := newTab(t)
	logIn := func(token, name string) {
		b.open(w.console + "login")
		b.fill("token", token)
		b.use("Log in")
		b.see("Logged in as " + name)
	}
	logIn(jwt, "sso#shop")
	logIn(w.tokens["read"], "read") // replaces all parts of the cookie
	logIn(jwt, "sso#shop")
	b.use("Log out")
	b.use("Assent")
	b.see("Use an API token")

	var parts []string
	for _, c := range w.request("login", url.Values{"token": {jwt}}).cookies {
		parts = append(parts, c.Name+"="+c.Value)
	}
	removed := w.request("logout", url.Values{}, "Cookie", strings.Join(parts, "; ")).cookies
	if len(removed) != 3 || removed[2].MaxAge >= 0 {
		t.Errorf("logging out leaves parts of the token: %v", removed)
	}
}

func TestPastedIDsAndFiltersAreNormalized(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	_, ids := w.owingBank("a")
	id := ids[0]
	for _, pasted := range []string{
		strings.ToUpper(id), `"` + id + `"`, id + "\u200b", id + "/1/do", "Idempotency-Key: " + id + "/2/undo",
		w.console + "transaction?id=" + id, id[28:], "…" + id[28:], "Transaction ..." + strings.ToUpper(id[28:]),
	} {
		for _, page := range []string{"transaction?id=", "search?q="} {
			if r := w.follow(page + url.QueryEscape(pasted)); r.status != 200 || !strings.Contains(r.body, `class="id-full">`+id) {
				t.Errorf("%s%q: status %d", page, pasted, r.status)
			}
		}
	}
	for query, listed := range map[string]bool{
		"service=%22Bank-B%22": true, "state=In+doubt": true, "age=0%C2%A0s": true, "age=30d": false, "reason=Voted+no": false,
	} {
		if r := w.request("transactions?"+query, nil); r.status != 200 || strings.Contains(r.body, id) != listed {
			t.Errorf("%s: status %d, want listed: %t", query, r.status, listed)
		}
	}

	twin := id[:24] + "0000" + id[28:]
	_, err := w.Begin(t.Context(), wire.BeginRequest{ID: twin})
	testkit.NoError(t, err)
	for short, want := range map[string]string{id[28:]: twin, "00000000": "No transaction with an id that ends in 00000000", "order 7": "is not a valid transaction id"} {
		if r := w.follow("transaction?id=" + url.QueryEscape(short)); strings.Contains(r.body, `class="id-full"`) || !strings.Contains(r.body, want) {
			t.Errorf("%q: want %q: %+v", short, want, r)
		}
	}
}

func TestMissingPageIsStyled(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	b := newTab(t)
	b.tolerate("status of 404")
	console := w.behindPrefix()
	for _, page := range []string{"nothing", "a%2Fb", "transactions/", "transactions/7/branches"} {
		if status := b.open(console + page); status != 404 || eval[string](b, `getComputedStyle(document.querySelector(".btn")).borderStyle`) != "solid" {
			t.Errorf("%s has the status %d, or no style", page, status)
		}
	}
	b.inspect("not-found")
	b.click("See the findings")
	b.see("Nothing needs attention")
}

func TestPagesEscapeControlCharacters(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	tx, err := w.Begin(t.Context(), wire.BeginRequest{})
	testkit.NoError(t, err)
	_, err = w.Rollback(wire.WithCaller(t.Context(), wire.Caller{Name: "eve\u009b", Others: true, Reason: "ticket \u202e1174"}), tx.ID)
	testkit.NoError(t, err)
	if page := w.request("audit", nil).body; strings.ContainsAny(page, "\u009b\u202e") || !strings.Contains(page, `ticket \u202e1174`) {
		t.Errorf("the audit page:\n%s", page)
	}
}
