package console

import (
	"net/http"
	"net/url"
	"strings"
)

// maxCookieBytes is the longest value that every browser keeps.
const maxCookieBytes = 4000

// cookieName has the port, which browsers ignore: two clusters on one host keep their own logins.
func (v *visit) cookieName(name string) string {
	return "assent_" + name + (&url.URL{Host: v.r.Host}).Port()
}

func (v *visit) cookie(name string) string {
	c, err := v.r.Cookie(v.cookieName(name))
	if err != nil {
		return ""
	}
	value, _ := url.QueryUnescape(c.Value) // a damaged one is none
	return value
}

// setCookie removes it if the value is empty. It names no path, so that the browser takes the
// console's own, with whatever prefix that has.
func (v *visit) setCookie(name, value string) {
	c := &http.Cookie{Name: v.cookieName(name), Value: url.QueryEscape(value), HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: v.encrypted()}
	if value == "" {
		c.MaxAge = -1
	}
	http.SetCookie(v.w, c)
}

// encrypted reports whether the browser speaks TLS, to the node or to a proxy.
func (v *visit) encrypted() bool {
	return v.r.TLS != nil || strings.HasPrefix(v.r.Header.Get("Origin"), "https://") || v.r.Header.Get("X-Forwarded-Proto") == "https"
}
