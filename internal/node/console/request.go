package console

import (
	"cmp"
	"html/template"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// pageRequest holds the state of one page request. It is the data (the dot) of the page's template.
type pageRequest struct {
	*Console
	view
	w         http.ResponseWriter
	r         *http.Request
	page      *page
	snapshot  *findings.Snapshot // nil unless the viewer has read access
	static    bool               // the page searches the history, which is too costly to repeat every few seconds
	loggedOut bool               // this response deletes the token cookie

	Query      url.Values
	Now        time.Time
	Viewer     Viewer
	SearchText string        // the text in the search box
	Flash      *flash        // result of the action that redirected here, or nil
	Problem    *reason.Error // why the form was rejected
}

// May reports whether the viewer may call the API method. Templates can use it too:
// {{if $.May "ReleaseCluster"}}.
func (v *pageRequest) May(method string, services ...string) bool {
	return v.Viewer.Allowed != nil && v.Viewer.Allowed(method, services...)
}

// Here returns the relative URL of the current page.
func (v *pageRequest) Here() string {
	return (&url.URL{Path: v.page.name, RawQuery: v.Query.Encode()}).String()
}

// Root returns the relative path from the requested URL to the console's pages. It is empty except on the
// error page for a URL with extra slashes.
func (v *pageRequest) Root() string {
	return strings.Repeat("../", strings.Count(strings.TrimPrefix(v.r.URL.EscapedPath(), Path), "/"))
}

// Form returns the URL of a form that redirects back to the current page: Form("drain", "node", id).
// The forms and their parameters are:
//
//	ask (POST only), address, rate, remove  service
//	remove-instance                         service and instance
//	settle                                  service, or id and branch
//	retry (POST only), drop, republish      id and branch
//	repair                                  id and branch
//	rollback                                id
//	resolve                                 id, service, state=restored, or nothing for all
//	drain, undrain                          node
//	remove-node, cancel-removal             node
//	transfer                                shard
//	replicas                                optionally to
//	release, accept-loss
func (v *pageRequest) Form(name string, pairs ...any) string {
	return link(name, append(pairs, "back", v.Here())...)
}

// Since renders the time elapsed since t, and t itself: "14 min (since 03:12:41 UTC)".
func (v *pageRequest) Since(t time.Time) template.HTML {
	return v.relative(t, formatDuration(v.Now.Sub(t)), "since ")
}

// Ago renders a past time, such as "14 min ago (03:12:41 UTC)".
func (v *pageRequest) Ago(t time.Time) template.HTML {
	return v.relative(t, formatDuration(v.Now.Sub(t))+" ago", "")
}

// In renders a future time, such as "in 6 s", or "now" if it is less than a second away. If it is a minute or
// more away, the time itself follows.
func (v *pageRequest) In(t time.Time) template.HTML {
	switch left := t.Sub(v.Now); {
	case left < time.Second:
		return timeTag(t, "now")
	case left < time.Minute:
		return timeTag(t, "in "+formatDuration(left))
	default:
		return v.relative(t, "in "+formatDuration(left), "")
	}
}

// relative renders text, followed by the absolute time. That includes the date unless it is today's.
func (v *pageRequest) relative(t time.Time, text, prefix string) template.HTML {
	if t.IsZero() {
		return "-"
	}
	var date template.HTML
	if day := t.UTC().Format(time.DateOnly); day != v.Now.UTC().Format(time.DateOnly) {
		date = markup("<span>%s</span> ", day)
	}
	return timeTag(t, text) + markup(` <span class="at">%s`, prefix) + date + markup("<span>%s</span></span>", t.UTC().Format(clockLayout))
}

// Back returns the URL to redirect to after a form or the login is submitted.
func (v *pageRequest) Back() string { return cmp.Or(v.localURL(v.Query.Get("back")), "./") }

// localURL returns address if it refers to a page of this console, and "" otherwise. This prevents redirects
// and links to other sites.
func (v *pageRequest) localURL(address string) string {
	name, query, _ := strings.Cut(address, "?")
	values, err := url.ParseQuery(query)
	if err != nil || name == "" || v.pages[name] == nil {
		return ""
	}
	return (&url.URL{Path: name, RawQuery: values.Encode()}).String()
}
