//go:build integration

package console_test

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/node/auth/login/jwttest"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/nodetest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// hostile is a text that pages must show as it is. It is also a valid key.
const hostile = `'"><img data-hostile src=x onerror=alert(1)>{{.}}&amp;`

// longName is as long as a service's name may be.
const longName = "invoicing-and-tax-reporting-emea-central-legacy-gateway.v2-prod"

// world is a real cluster in the test's process. Make it before the tabs that look at it.
type world struct {
	*node.Node // the first node; its methods need no login

	t       *testing.T
	nodes   []*node.Node      // n1, n2, ...
	config  node.Config       // of the last node
	console string            // URL at the first node, with a slash at its end
	tokens  map[string]string // by role, which is also the identity's name
	sso     *jwttest.Issuer   // with roles; its group ops has the role operate
}

// newWorld starts a cluster with one shard per node. If roles are given, it requires a login.
func newWorld(t *testing.T, nodes int, roles ...string) *world {
	t.Helper()
	return newWorldOf(t, shard.DefaultConfig(), nodes, roles...)
}

func newWorldOf(t *testing.T, shards shard.Config, nodes int, roles ...string) *world {
	t.Helper()
	return newWorldWith(t, func(cfg *node.Config) { cfg.Node.Shard = shards }, nodes, roles...)
}

// newWorldWith is like newWorld, with a change to the settings of all nodes.
func newWorldWith(t *testing.T, change func(*node.Config), nodes int, roles ...string) *world {
	t.Helper()
	w := &world{t: t, tokens: map[string]string{}}
	cfg := node.Config{
		HTTP: "127.0.0.1:0", Shards: uint32(nodes), Founders: map[string]string{},
		Cluster: cluster.Config{LeaderTimeout: 15 * time.Second},
		Node:    driver.Config{Shard: shard.DefaultConfig(), LowSpace: func() bool { return false }},
		History: history.Config{MaxAge: time.Hour},
		Log:     replog.Config{OnFatal: func(err error) { panic(err) }},
	}
	if nodes > 1 {
		// Only a leader knows which calls have failed, so leadership must not move unless the test moves it.
		cfg.Cluster.BalanceEvery, cfg.Log.ElectionTimeoutMs = time.Hour, 4000
	}
	var err error
	if len(roles) > 0 {
		file := filepath.Join(t.TempDir(), "identities.yaml")
		w.sso = jwttest.Start(t)
		testkit.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "issuers:\n  - {issuer: %q, name: sso, ca: %q, audience: assent, rules: [{claim: groups, value: ops, roles: [operate]}]}\n", w.sso.URL, w.sso.CA), 0o600))
		for _, role := range roles {
			token, hash := login.NewToken()
			testkit.NoError(t, login.AddToken(file, role, []string{role}, hash))
			w.tokens[role] = token
		}
		cfg.API.Logins.Identities, err = login.Open(file, slog.New(slog.DiscardHandler))
		testkit.NoError(t, err)
	}
	for i := 1; nodes > 1 && i <= nodes; i++ {
		cfg.Founders[fmt.Sprint("n", i)], err = freeport.Address()
		testkit.NoError(t, err)
	}
	change(&cfg)
	var opening errgroup.Group
	for i := range nodes {
		cfg.Name, cfg.Data = fmt.Sprint("n", i+1), t.TempDir()
		cfg.Peer = cfg.Founders[cfg.Name]
		if nodes == 3 {
			cfg.Zone = fmt.Sprint("rack-", i+1)
		}
		m := w.addNode(cfg)
		opening.Go(func() error { return m.Open(t.Context()) })
	}
	testkit.NoError(t, opening.Wait())
	w.config = cfg
	w.awaitReady()
	return w
}

func (w *world) addNode(cfg node.Config) *node.Node {
	m := nodetest.New(w.t, cfg)
	w.nodes = append(w.nodes, m)
	return m
}

func (w *world) awaitReady() {
	w.Node, w.console = w.nodes[0], w.nodes[0].URL()+"/console/"
	testkit.Await(w.t, "the cluster is ready", func() bool { return w.Health().Ready })
}

// behindPrefix returns the console's URL at a proxy that serves the node below a path, and nothing else.
func (w *world) behindPrefix() string {
	target, err := url.Parse(w.URL())
	testkit.NoError(w.t, err)
	proxy := httptest.NewServer(http.StripPrefix("/tools/assent", httputil.NewSingleHostReverseProxy(target)))
	w.t.Cleanup(proxy.Close)
	return proxy.URL + "/tools/assent/console/"
}

// service is a participant with the action "book". Close kills it.
type service struct {
	*httptest.Server
	answers sync.Map // by path
}

// service registers a participant that accepts every call.
func (w *world) service(name string, capabilities ...string) *service {
	w.t.Helper()
	s := &service{}
	s.answer("prepare", 200, `{"vote":"yes","results":[{"balance":"secret-result"}]}`)
	s.answer("commit", 200, `{"outcome":"committed"}`)
	s.answer("rollback", 200, `{"outcome":"rolled_back"}`)
	s.answer("do", 200, `{"booking":"secret-result"}`)
	s.answer("undo", 200, `{}`)
	s.Server = porttest.NewServer(w.t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		answer, _ := s.answers.Load(r.URL.Path)
		answer.(func(http.ResponseWriter))(w)
	}))
	w.t.Cleanup(s.Close)
	_, err := w.PutService(w.t.Context(), wire.ServiceSpec{
		Name: name, PrepareURL: s.URL + "/prepare", CommitURL: s.URL + "/commit", RollbackURL: s.URL + "/rollback",
		Actions:      []wire.Action{{Name: "book", DoURL: s.URL + "/do", UndoURL: s.URL + "/undo"}},
		Capabilities: capabilities,
	})
	testkit.NoError(w.t, err)
	return s
}

// answer sets the response to future calls. For a commit, 503 leaves the transaction in doubt,
// and 409 {"outcome":"rolled_back"} makes it a hazard.
func (s *service) answer(call string, status int, body string) {
	s.answers.Store("/"+call, func(w http.ResponseWriter) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
}

// op is an operation that locks a key.
func op(service, key string) wire.Operation {
	return wire.Operation{Service: service, Payload: []byte(`{"card":"secret-payload"}`), Locks: []wire.DeclaredLock{{Key: key}}}
}

// submit returns the id of a new transaction once it is in a state, or is a "hazard".
func (w *world) submit(state string, ops ...wire.Operation) string {
	w.t.Helper()
	tx, err := w.Submit(w.t.Context(), wire.Submission{Operations: ops, Wait: wire.WaitNone, Timeout: wire.MaxTimeout})
	testkit.NoError(w.t, err)
	w.reach(tx.ID, wire.TxnState(state))
	return tx.ID
}

func (w *world) reach(id string, state wire.TxnState) {
	w.t.Helper()
	testkit.Await(w.t, id+" is "+string(state), func() bool {
		tx, err := w.Transaction(w.t.Context(), id)
		return err == nil && (tx.State == state || tx.Hazard && state == "hazard")
	})
}
