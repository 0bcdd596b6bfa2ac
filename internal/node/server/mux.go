package server

import (
	"net/http"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// newMux returns a handler with a route for each method. Any other request is rejected in the API's usual
// error format.
func (s *Server) newMux() http.Handler {
	mux := http.NewServeMux()
	resources := map[string]*resource{} // keyed by pattern without the custom verb
	add := func(method, pattern string, h http.Handler) {
		base, verb, found := strings.Cut(pattern, "}:")
		if found {
			base += "}"
		} else {
			base = pattern
		}
		r := resources[base]
		if r == nil {
			r = newResource(base)
			resources[base] = r
			mux.HandleFunc(base, func(w http.ResponseWriter, req *http.Request) { s.serveResource(r, w, req) })
		}
		r.add(verb, method, h)
	}
	for i := range methods {
		m := &methods[i]
		if m.page != nil {
			add(m.verb, m.pattern, s.gated(m, m.page(s, m)))
		} else {
			add(m.verb, m.pattern, s.gated(m, s.route(m)))
		}
	}
	mux.HandleFunc("/", s.noSuchPath)
	return mux
}

func (s *Server) noSuchPath(w http.ResponseWriter, r *http.Request) {
	p := problemOf(reason.New(reason.NotFound, "the API is under /v1; docs/reference/api.md lists its paths",
		"no such path: %.200s", r.URL.Path))
	s.writeError(w, r, &p)
}

// resource holds the handlers of one pattern, by custom verb and HTTP method. A custom verb follows the last
// path segment, as in POST /v1/cluster/nodes/n1:drain.
type resource struct {
	last  string // name of the wildcard that a custom verb follows
	verbs map[string]map[string]http.Handler
}

func newResource(pattern string) *resource {
	last := ""
	if strings.HasSuffix(pattern, "}") {
		last = pattern[strings.LastIndexByte(pattern, '{')+1 : len(pattern)-1]
	}
	return &resource{last: last, verbs: map[string]map[string]http.Handler{}}
}

func (r *resource) add(verb, method string, h http.Handler) {
	if r.verbs[verb] == nil {
		r.verbs[verb] = map[string]http.Handler{}
	}
	r.verbs[verb][method] = h
	if method == http.MethodGet {
		r.verbs[verb][http.MethodHead] = h
	}
}

func (s *Server) serveResource(rs *resource, w http.ResponseWriter, r *http.Request) {
	methods := rs.verbs[""]
	if i := strings.LastIndexByte(r.PathValue(rs.last), ':'); rs.last != "" && i >= 0 {
		value := r.PathValue(rs.last)
		if m := rs.verbs[value[i+1:]]; m != nil && i+1 < len(value) {
			methods = m
			r.SetPathValue(rs.last, value[:i])
		}
	}
	if methods == nil {
		s.noSuchPath(w, r)
		return
	}
	if h := methods[r.Method]; h != nil {
		h.ServeHTTP(w, r)
		return
	}
	var allowed []string
	for m := range methods {
		if m != http.MethodHead {
			allowed = append(allowed, m)
		}
	}
	slices.Sort(allowed)
	allow := strings.Join(allowed, ", ")
	w.Header().Set("Allow", allow)
	hint := "use " + allow
	if r.URL.Path == "/v1/services" {
		hint += " to list the services, or PUT /v1/services/NAME to register one"
	}
	p := problemOf(reason.New(reason.MethodNotAllowed, hint, "method %s is not allowed for %.200s", r.Method, r.URL.Path))
	s.writeError(w, r, &p)
}
