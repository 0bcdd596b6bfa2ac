package console

import (
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/reason"
)

// Path is where a node serves the console.
const Path = "/console/"

const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Console serves everything below Path.
type Console struct {
	api   Coordinator
	gate  Gate
	log   *slog.Logger
	pages map[string]*page
}

// New makes the console of a node.
func New(api Coordinator, gate Gate, log *slog.Logger) *Console {
	c := &Console{api: api, gate: gate, log: log, pages: map[string]*page{"": &pages[0]}}
	for i := range pages {
		c.pages[pages[i].name] = &pages[i]
	}
	return c
}

func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	name := strings.TrimPrefix(r.URL.Path, Path)
	if serveStatic(w, r, name) {
		return
	}
	v := &visit{Console: c, w: w, r: r, page: c.pages[name], Query: r.URL.Query(), Now: time.Now()}
	if err := v.serve(); err != nil {
		v.fail(err)
	}
}

func (v *visit) serve() error {
	if v.page == nil {
		return reason.New(reason.NotFound, "start from the first page", "the console has no such page")
	}
	ctx, who, leave, err := v.gate.Enter(v.r, v.page.method)
	if err != nil {
		return err
	}
	defer leave()
	v.Viewer = who
	if v.view, err = v.page.read(ctx, v); err != nil {
		return err
	}
	v.render(http.StatusOK, v.page.name)
	return nil
}

func (v *visit) fail(err error) {
	problem, status := v.gate.Explain(err)
	v.view = view{Title: http.StatusText(status), Data: problem}
	v.render(status, "error")
}

// Redirect keeps a relative address relative, unlike http.Redirect: a proxy may have cut off a prefix.
func Redirect(w http.ResponseWriter, to string) {
	w.Header().Set("Location", to)
	w.WriteHeader(http.StatusSeeOther)
}
