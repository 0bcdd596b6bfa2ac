package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/text/escape"
)

//go:embed templates static
var files embed.FS

// templates returns the templates by page name. They are parsed on first use, so that commands do not pay for
// them at startup. Each includes the layout and the shared partials.
var templates = sync.OnceValue(func() map[string]*template.Template {
	shared := template.Must(template.New("layout.html").Funcs(templateFuncs).ParseFS(files, "templates/shared/*.html"))
	all := map[string]*template.Template{}
	entries, _ := files.ReadDir("templates") // cannot fail: the directory is embedded
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), ".html"); ok {
			all[name] = template.Must(template.Must(shared.Clone()).ParseFS(files, "templates/"+e.Name()))
		}
	}
	return all
})

// writeTimeout is how long a browser may take to receive a page.
const writeTimeout = 30 * time.Second

// resetWriteDeadline must precede a response, because the work may have outlasted the server's write timeout.
func resetWriteDeadline(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)) // not supported by every ResponseWriter
}

func (v *pageRequest) render(status int, name string) {
	var page bytes.Buffer
	if err := templates()[name].Execute(&page, v); err != nil {
		v.log.Error("failed to render a console page", "page", name, "error", err)
		http.Error(v.w, "This page cannot be shown. See the node's log.", http.StatusInternalServerError)
		return
	}
	resetWriteDeadline(v.w)
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	v.w.WriteHeader(status)
	// HTML escaping does not touch control and bidirectional characters, which could be used to disguise a
	// reason, name or response, so make them visible. Browsers treat CRLF as a line break, so it needs no
	// escaping.
	text := escape.Bytes(bytes.ReplaceAll(page.Bytes(), []byte("\r\n"), []byte("\n")))
	_, _ = v.w.Write(text) // the browser has disconnected, so the error cannot be reported
}

// serveStatic serves the named static file and reports whether it exists. Static files require no
// authentication, because the login page uses them.
func serveStatic(w http.ResponseWriter, r *http.Request, name string) bool {
	content, err := files.ReadFile("static/" + name)
	if err != nil {
		return false
	}
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256(content)))
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
	return true
}
