package console

import (
	"html/template"
	"net/http"
	"net/url"
	"time"
)

// visit is one request for a page. It is the dot of the page's template.
type visit struct {
	*Console
	view
	w    http.ResponseWriter
	r    *http.Request
	page *page

	Query  url.Values
	Now    time.Time
	Viewer Viewer
}

// May reports whether to offer what needs this method of the API: {{if $.May "WakeService" .Name}}.
func (v *visit) May(method string, services ...string) bool {
	return v.Viewer.Allowed != nil && v.Viewer.Allowed(method, services...)
}

// Here is the address of this page.
func (v *visit) Here() string {
	return (&url.URL{Path: v.page.name, RawQuery: v.Query.Encode()}).String()
}

// Form is the address of a form that leads back here: {{$.Form "drain" "node" .Name}}. The forms are
//
//	ask       service (POST only)
//	address   service
//	settle    service, or id and branch
//	rollback  id
//	resolve   id, service, or nothing for all
//	drain     node
//	undrain   node
//	transfer  shard
func (v *visit) Form(name string, pairs ...any) string {
	return link(name, append(pairs, "back", v.Here())...)
}

// Since is like "14 min".
func (v *visit) Since(t time.Time) template.HTML { return timeTag(t, span(v.Now.Sub(t))) }

// Ago is like "14 min ago".
func (v *visit) Ago(t time.Time) template.HTML { return timeTag(t, span(v.Now.Sub(t))+" ago") }

// In is like "in 6 s", or "now".
func (v *visit) In(t time.Time) template.HTML {
	if t.Sub(v.Now) < time.Second {
		return timeTag(t, "now")
	}
	return timeTag(t, "in "+span(t.Sub(v.Now)))
}

type tab struct {
	Name, Label string
	Current     bool
}

// Tabs are those of the top bar.
func (v *visit) Tabs() (tabs []tab) {
	for i := range pages {
		if p := &pages[i]; p.tab != "" {
			tabs = append(tabs, tab{p.name, p.tab, v.page != nil && (v.page == p || v.page.under == p.name)})
		}
	}
	return tabs
}
