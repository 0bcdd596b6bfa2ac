package console

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// Path is the URL prefix at which a node serves the console.
const Path = "/console/"

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Console is the HTTP handler for all URLs under Path.
type Console struct {
	api     Coordinator
	gate    Gate
	log     *slog.Logger
	pages   map[string]*page
	origins http.CrossOriginProtection
}

// New returns the console of a node.
func New(api Coordinator, gate Gate, log *slog.Logger) *Console {
	c := &Console{api: api, gate: gate, log: log, pages: map[string]*page{"": &pages[0]}}
	for i := range pages {
		c.pages[pages[i].name] = &pages[i]
	}
	return c
}

func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	name := strings.TrimPrefix(r.URL.Path, Path)
	if serveStatic(w, r, name) {
		return
	}
	v := &pageRequest{Console: c, w: w, r: r, page: c.pages[name], Query: queryOf(r), Now: time.Now()}
	if err := v.serve(name); err != nil {
		v.fail(err)
	}
}

func (v *pageRequest) serve(name string) error {
	posted := v.r.Method == http.MethodPost
	if v.origins.Check(v.r) != nil {
		return reason.New(reason.CrossOrigin, "use the console's own form; a proxy must forward the Host header",
			"a page from another origin sent this request")
	}
	switch {
	case name == "login":
		return v.login()
	case name == "logout" && posted:
		v.logout()
		return nil
	case v.page == nil:
		return reason.New(reason.NotFound, "check the URL", "the console has no such page")
	case v.r.Method != http.MethodGet && v.r.Method != http.MethodHead && (!posted || v.page.act == nil):
		return reason.New(reason.MethodNotAllowed, "", "this page does not accept %.20s", v.r.Method)
	}
	ctx, viewer, leave, err := v.gate.Enter(withToken(v.r, v.cookie(tokenCookie)), v.page.method)
	if hasReason(err, reason.Unauthenticated) {
		v.askForLogin()
		return nil
	} else if err != nil {
		return err
	}
	defer leave()
	v.Viewer = viewer
	if v.May(pages[0].method) {
		if v.snapshot, err = v.api.Snapshot(ctx); err != nil {
			return err
		}
	}
	switch {
	case v.snapshot != nil && v.snapshot.Cluster.Removed:
		v.showRemoved(posted)
		return nil
	case posted:
		return v.submit(ctx)
	case v.page.read == nil:
		Redirect(v.w, v.Back())
		return nil
	}
	v.Flash = v.takeFlash()
	return v.show(ctx, http.StatusOK)
}

func (v *pageRequest) show(ctx context.Context, status int) (err error) {
	v.view, err = v.page.read(ctx, v)
	if stale, ok := errors.AsType[*staleFormError](err); ok {
		v.view, err = nothingToDo(stale.title(), "%s", stale.text)
	}
	if err != nil {
		return err
	}
	switch {
	case v.redirect != "":
		Redirect(v.w, v.redirect)
	case v.page.act != nil:
		v.render(status, "form")
	default:
		v.render(status, v.page.name)
	}
	return nil
}

// showRemoved takes the place of every page on a node that has left its cluster.
func (v *pageRequest) showRemoved(posted bool) {
	status := http.StatusOK // an open page takes its refresh only with this status
	if posted {
		status = http.StatusGone
	}
	v.Title = "This node was removed"
	v.render(status, "removed")
}

func hasReason(err error, code reason.Code) bool { return errors.Is(err, &reason.Error{Code: code}) }

func (v *pageRequest) fail(err error) {
	problem, status := v.gate.Explain(err)
	v.view = view{Title: http.StatusText(status), Data: problem}
	v.render(status, "error")
}

// Redirect responds with 303 See Other. Unlike http.Redirect, it keeps a relative URL relative, because a
// proxy may have stripped a path prefix from the request.
func Redirect(w http.ResponseWriter, to string) {
	resetWriteDeadline(w)
	w.Header().Set("Location", to)
	w.WriteHeader(http.StatusSeeOther)
}
