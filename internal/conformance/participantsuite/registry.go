package participantsuite

import (
	"encoding/json"
	"io"
	"net/http"
	"sync"

	"github.com/assent-tx/assent/internal/conformance/contract"
	"github.com/assent-tx/assent/internal/node/server/rest"
)

// registration is what a program has registered.
type registration struct {
	service string
	rest.PutServiceBody
}

// urls returns the registered URLs by the routes of package contract.
func (r *registration) urls() map[string]string {
	urls := map[string]string{
		"prepare": r.HTTP.Prepare, "commit": r.HTTP.Commit, "rollback": r.HTTP.Rollback, "status": r.HTTP.Status,
		"execute": r.HTTP.Execute, "in-doubt": r.HTTP.InDoubt, "batch": r.HTTP.Batch,
	}
	for name := range r.Actions {
		a, route := r.Actions[name], "actions/"+name
		urls[route+"/do"], urls[route+"/undo"], urls[route+"/validate"] = a.Do, a.Undo, a.Validate
	}
	return urls
}

// registry is the part of a coordinator's API that a participant needs to register. It serves one process.
type registry struct {
	mu       sync.Mutex
	latest   *registration // nil until a registration arrives
	rejected error         // why the latest registration is invalid
	view     []byte        // the response that describes the service
}

// registered returns the latest registration, or why it is invalid. Both are nil if there was none.
func (g *registry) registered() (*registration, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.latest, g.rejected
}

func (g *registry) reset() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.latest, g.rejected = nil, nil
}

func (g *registry) handler() http.Handler {
	mux := http.NewServeMux()
	constant := func(body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }
	}
	mux.Handle("GET /v1/cluster", constant(`{"cluster":"`+contract.DefaultCluster+`","shards":1}`))
	mux.Handle("GET /readyz", constant(`{}`))
	mux.Handle("POST /v1/services/{name}/instances/{renew}", constant(`{"renew_after":"30s"}`))
	mux.HandleFunc("PUT /v1/services/{name}", g.put)
	mux.HandleFunc("GET /v1/services/{name}", g.get)
	mux.HandleFunc("DELETE /v1/services/{name}/instances/{instance}", g.get)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Assent-Cluster", contract.DefaultCluster)
		w.Header().Set("Content-Type", "application/json")
		mux.ServeHTTP(w, r)
	})
}

func (g *registry) put(w http.ResponseWriter, r *http.Request) {
	const maxBytes = 1 << 20
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	next := &registration{service: r.PathValue("name")}
	var view map[string]any
	if err = rest.Decode(body, &next.PutServiceBody); err == nil {
		err = json.Unmarshal(body, &view)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil && view != nil {
		view["name"], view["state"] = next.service, "active"
		if next.Instance != "" {
			view["instances"] = []map[string]string{{"name": next.Instance}}
		}
		g.view, err = json.Marshal(view)
	}
	g.latest, g.rejected = next, err
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_, _ = w.Write(g.view)
}

func (g *registry) get(w http.ResponseWriter, _ *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.latest == nil {
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, `{"code":5,"message":"no such service","details":[`+
			`{"@type":"type.googleapis.com/google.rpc.ErrorInfo","reason":"NOT_FOUND","domain":"assent"}]}`)
		return
	}
	_, _ = w.Write(g.view)
}
