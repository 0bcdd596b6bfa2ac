//go:build integration

package console_test

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

type reply struct {
	status  int
	header  http.Header
	cookies []*http.Cookie
	body    string
}

// request posts the form if there is one, and follows no redirect. Headers are names and values in turn.
func (w *world) request(page string, form url.Values, headers ...string) reply {
	w.t.Helper()
	r, err := http.NewRequest("GET", w.console+page, strings.NewReader(form.Encode()))
	testkit.NoError(w.t, err)
	if form != nil {
		r.Method = "POST"
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return w.send(r)
}

func (w *world) send(r *http.Request) reply {
	w.t.Helper()
	r.Close = true
	answer, err := http.DefaultTransport.RoundTrip(r)
	testkit.NoError(w.t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	testkit.NoError(w.t, err)
	return reply{answer.StatusCode, answer.Header, answer.Cookies(), string(body)}
}

func (w *world) cookieOf(role string) string {
	c := w.request("login", url.Values{"token": {w.tokens[role]}}).cookies[0]
	return c.Name + "=" + c.Value
}

func TestLoginValidatesTokenAndRedirectTarget(t *testing.T) {
	w := newWorld(t, 1, "read", "submit")
	good := url.Values{"token": {w.tokens["read"]}}
	for token, status := range map[string]int{"not-this-one": 401, w.tokens["submit"]: 403, strings.Repeat("x", 11000): 400} {
		if r := w.request("login", url.Values{"token": {token}}); r.status != status || len(r.cookies) > 0 || strings.Contains(r.body, token) {
			t.Errorf("want %d, no cookie and no echo: %+v", status, r)
		}
	}
	for scheme, secure := range map[string]bool{"http": false, "https": true} {
		c := w.request("login", good, "X-Forwarded-Proto", scheme).cookies[0]
		if !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Secure != secure {
			t.Errorf("over %s: %+v", scheme, c)
		}
	}
	for back, want := range map[string]string{
		"drain?node=n1": "drain?node=n1", "//example.invalid": "./", "https://example.invalid/findings": "./",
		`\\example.invalid`: "./", "../v1/backup": "./", "findings/../..": "./", "javascript:0": "./", "login": "./",
	} {
		if got := w.request("login?back="+url.QueryEscape(back), good).header.Get("Location"); got != want {
			t.Errorf("back=%s leads to %q, want %q", back, got, want)
		}
	}
	if r := w.request("", nil, "Cookie", w.cookieOf("read")+"x"); r.status != 303 || len(r.cookies) != 1 || r.cookies[0].MaxAge >= 0 {
		t.Errorf("the cookie with an invalid token was not cleared: %+v", r)
	}
	if policy := w.request("login", nil).header.Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
		t.Errorf("the policy is %q", policy)
	}
}

func TestLinkFromAnotherSiteKeepsTheLogin(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1, "read")
	b := newTab(t)
	follow := func() {
		b.open(`data:text/html,<a href="` + w.console + `">alert</a>`)
		b.click("alert")
	}
	follow()
	b.await(`document.referrer.includes("login")`) // the page has retried once
	b.fill("token", w.tokens["read"])
	b.use("Log in")
	follow()
	b.see("Logged in as read")
}

func TestActionsNeedTheirRoleAndOrigin(t *testing.T) {
	w := newWorld(t, 1, "read", "operate", "admin")
	_, ids := w.owingBank("a")
	waiting := w.submit("active", op("bank-b", "a"))
	form := url.Values{"reason": {"test"}, "commit": {"committed"}, "commit.branches": {ids[0] + "/2"}}
	for _, page := range []string{
		"ask?service=bank-b", "address?service=bank-b", "settle?service=bank-b", "rollback?id=" + waiting,
		"remove?service=bank-b", "resolve", "free-key?id=" + ids[0], "drain?node=n1", "undrain?node=n1", "transfer?shard=0",
		"retry?branch=1&id=" + ids[0], "drop?branch=1&id=" + ids[0], "repair?branch=2&id=" + ids[0], "release?back=cluster",
		"republish?branch=1&id=" + ids[0], "rate?service=bank-b", "accept-loss?back=cluster", "remove-node?node=n1", "replicas?to=1",
		"cancel-removal?node=n1",
	} {
		for _, form := range []url.Values{nil, form} {
			if r := w.request(page, form); !strings.HasPrefix(r.header.Get("Location"), "login?") {
				t.Errorf("%s without a login: status %d, want a redirect to the login", page, r.status)
			}
			if r := w.request(page, form, "Cookie", w.cookieOf("read")); r.status != 403 {
				t.Errorf("%s with the read role: status %d, want 403", page, r.status)
			}
		}
		if r := w.request(page, form, "Cookie", w.cookieOf("admin"), "Sec-Fetch-Site", "same-site"); r.status != 403 {
			t.Errorf("%s from another origin: status %d, want 403", page, r.status)
		}
		if r := w.request(page+"&"+form.Encode(), nil, "Cookie", w.cookieOf("admin")); r.status >= 500 {
			t.Errorf("GET %s: %+v", page, r)
		}
	}
	w.reach(ids[0], "committing")
	w.reach(waiting, "active")

	for role, sees := range map[string][3]bool{"read": {}, "operate": {true}, "admin": {true, true, true}} {
		var page string
		testkit.Await(t, "there is a finding", func() bool {
			page = w.request("", nil, "Cookie", w.cookieOf(role)).body
			return strings.Contains(page, "If it is permanently gone")
		})
		for i, text := range []string{"Settle manually…", "Change address…", "secret-answer"} {
			if strings.Contains(page, text) != sees[i] {
				t.Errorf("%s sees %q: %t", role, text, !sees[i])
			}
		}
	}
}
