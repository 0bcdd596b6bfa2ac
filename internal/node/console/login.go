package console

import (
	"net"
	"net/http"
	"net/url"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// tokenCookie holds the API token itself, so every node accepts the cookie and revoking the token ends the
// login.
const tokenCookie = "token"

// maxTokenBytes leaves room for the other headers and cookies in the 16 KiB that a node accepts.
const maxTokenBytes = 10_000

// withToken returns r with the token in its Authorization header, as an API client would send it.
func withToken(r *http.Request, token string) *http.Request {
	if token != "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}

func (v *pageRequest) login() error {
	if err := v.readForm(4 * maxTokenBytes); err != nil {
		return err
	}
	v.Title = "Log in"
	status := http.StatusOK
	switch {
	case v.r.Method == http.MethodPost:
		err := v.storeToken(v.Typed("token"))
		if err == nil {
			Redirect(v.w, v.Back())
			return nil
		}
		v.Problem, status = v.gate.Explain(err)
	case v.r.Header.Get("Sec-Fetch-Site") == "cross-site":
		// The browser omits the SameSite cookie when it follows a cross-site link, such as one in an alert.
		// A refresh from this page is same-site, so it includes the cookie.
		v.w.Header().Set("Refresh", "0; url="+v.Back())
	}
	v.render(status, "login")
	return nil
}

func (v *pageRequest) storeToken(pasted string) error {
	token, err := input.Token(pasted)
	if err != nil {
		return reason.New(reason.InvalidField, "", "the token %v", err)
	}
	if len(url.QueryEscape(token)) > maxTokenBytes {
		return reason.New(reason.InvalidField, "use a JWT with fewer claims, or a token from assent token new",
			"the console accepts tokens of at most %d bytes", maxTokenBytes)
	}
	_, _, leave, err := v.gate.Enter(withToken(v.r, token), pages[0].method)
	if err != nil {
		return err
	}
	leave()
	v.setCookie(tokenCookie, token)
	return nil
}

// askForLogin deletes a token cookie that is no longer valid, and redirects to the login page, which returns here.
func (v *pageRequest) askForLogin() {
	v.setCookie(tokenCookie, "")
	Redirect(v.w, link("login", "back", v.Here()))
}

// logout deletes the token cookie. A node cannot delete the cookies of other addresses, so the page links to the other nodes.
func (v *pageRequest) logout() {
	v.Title = "You are logged out"
	if ctx, _, leave, err := v.gate.Enter(withToken(v.r, v.cookie(tokenCookie)), pages[0].method); err == nil {
		defer leave()
		if c, err := v.api.Cluster(ctx); err == nil {
			v.Data = otherConsoles(&c, "", func(*wire.Member) bool { return true })
		}
	}
	v.setCookie(tokenCookie, "")
	v.loggedOut = true
	v.render(http.StatusOK, "logout")
}

// HasToken reports whether the viewer has a token cookie. The console can end such a login, but not one that
// uses a client certificate.
func (v *pageRequest) HasToken() bool { return !v.loggedOut && v.cookie(tokenCookie) != "" }

// Unencrypted reports whether a token would cross a network unencrypted.
func (v *pageRequest) Unencrypted() bool {
	host := (&url.URL{Host: v.r.Host}).Hostname()
	return !v.usesTLS() && host != "localhost" && !net.ParseIP(host).IsLoopback()
}
