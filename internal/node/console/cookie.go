package console

import (
	"net/http"
	"net/url"
	"strings"
)

// maxCookieBytes is the longest cookie value that every browser stores.
const maxCookieBytes = 4000

// cookieName returns the full name of a cookie. It includes the port because browsers do not scope cookies
// by port, and two clusters on one host need separate logins.
func (v *pageRequest) cookieName(name string) string {
	return "assent_" + name + (&url.URL{Host: v.r.Host}).Port()
}

// cookieParts are the name suffixes of the cookies across which one value is split. Every part except the
// last holds exactly maxCookieBytes.
var cookieParts = []string{"", "_b", "_c"}

func (v *pageRequest) cookie(name string) string {
	escaped := ""
	for _, suffix := range cookieParts {
		c, err := v.r.Cookie(v.cookieName(name + suffix))
		if err != nil {
			break
		}
		escaped += c.Value
		if len(c.Value) < maxCookieBytes {
			break
		}
	}
	value, _ := url.QueryUnescape(escaped) // a malformed cookie is treated as absent
	return value
}

// setCookie sets a cookie, or deletes it if value is empty. It sets no Path attribute, so the browser
// defaults to the console's path, including any proxy prefix. The escaped value must fit into cookieParts.
func (v *pageRequest) setCookie(name, value string) {
	rest := url.QueryEscape(value)
	for _, suffix := range cookieParts {
		n := min(len(rest), maxCookieBytes)
		c := &http.Cookie{
			Name:     v.cookieName(name + suffix),
			Value:    rest[:n],
			HttpOnly: true,
			SameSite: http.SameSiteStrictMode,
			Secure:   v.usesTLS(),
		}
		rest = rest[n:]
		if n == 0 {
			if _, err := v.r.Cookie(c.Name); err != nil {
				continue
			}
			c.MaxAge = -1
		}
		http.SetCookie(v.w, c)
	}
}

// usesTLS reports whether the browser uses TLS, either to the node or to a proxy.
func (v *pageRequest) usesTLS() bool {
	return v.r.TLS != nil || strings.HasPrefix(v.r.Header.Get("Origin"), "https://") || v.r.Header.Get("X-Forwarded-Proto") == "https"
}
