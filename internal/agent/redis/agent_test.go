//go:build integration

package redis

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	goredis "github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

const cluster = "c0ffee00c0ffee00c0ffee00c0ffee00"

// shared serves the tests that neither crash nor reconfigure a server. Each gets a database of its own.
var (
	shared       *redistest.Server
	lastDatabase atomic.Int32
	lastID       atomic.Int64

	unusedAddress string // reserved for these tests; nothing listens there
)

func TestMain(m *testing.M) {
	var err error
	if unusedAddress, err = freeport.Address(); err == nil {
		shared, err = redistest.New(redistest.Options{})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	shared.Close()
	// After failed attempts to connect, the client probes once a second, and notices only then that it is closed.
	if err := goleak.Find(goleak.IgnoreAnyFunction("github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial")); code == 0 && err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// fixture is an open agent, with a client that accesses its data directly.
type fixture struct {
	*testing.T
	settings *agent.Settings
	agent    *agent.Agent
	db       *database
	direct   *goredis.Client
	registry *prometheus.Registry
	log      *testkit.LogBuffer
	close    func()
}

// settingsFor returns an agent's settings.
func settingsFor(s *Settings) *agent.Settings {
	return &agent.Settings{Service: "shop", Database: s, Coordinator: "http://" + unusedAddress}
}

func withDSN(dsn string) *Settings { return &Settings{Connection: agent.Connection{DSN: dsn}} }

func tryOpen(t *testing.T, settings *agent.Settings) (*fixture, error) {
	f := &fixture{T: t, settings: settings, registry: prometheus.NewRegistry(), log: &testkit.LogBuffer{}}
	var err error
	if f.agent, err = agent.Open(t.Context(), settings, "http://shop/assent", f.registry, slog.New(slog.NewTextHandler(f.log, nil))); err != nil {
		return nil, err
	}
	f.db, f.close = f.agent.Resource().(*database), sync.OnceFunc(f.agent.Close)
	t.Cleanup(f.close)
	return f, nil
}

func open(t *testing.T, settings *agent.Settings, direct *goredis.Client) *fixture {
	t.Helper()
	f, err := tryOpen(t, settings)
	if err != nil {
		t.Fatal(err)
	}
	f.direct = direct
	return f
}

// newDatabase returns an empty database of the shared server.
func newDatabase(t *testing.T) (dsn string, direct *goredis.Client) {
	t.Helper()
	n := int(lastDatabase.Add(1) % 256)
	direct = shared.Client(t, n)
	if err := direct.FlushDB(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	return shared.DSN(n), direct
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	dsn, direct := newDatabase(t)
	return open(t, settingsFor(withDSN(dsn)), direct)
}

func openOn(t *testing.T, server *redistest.Server) *fixture {
	t.Helper()
	return open(t, settingsFor(withDSN(server.DSN(0))), server.Client(t, 0))
}

// newID returns a transaction id that is greater than all earlier ones.
func newID() string { return fmt.Sprintf("01a20000-0000-7000-8000-%012x", lastID.Add(1)) }

func commands(list string) json.RawMessage { return json.RawMessage(`{"commands":[` + list + `]}`) }

// newBranch returns the prepare of a new transaction.
func newBranch(payloads ...json.RawMessage) *participant.Call {
	return &participant.Call{
		Phase: participant.PhasePrepare, Cluster: cluster, Transaction: newID(), Branch: 1, Service: "shop", Term: 3, Shards: 1,
		Operations: payloads, Count: len(payloads), Digest: participant.Digest(payloads),
	}
}

func inPhase(prepare *participant.Call, phase participant.Phase) *participant.Call {
	c := *prepare
	c.Phase, c.Operations = phase, nil
	return &c
}

func (f *fixture) vote(c *participant.Call, want string) participant.Vote {
	f.Helper()
	v, err := f.db.Prepare(f.Context(), c)
	if err != nil || v.Vote != want {
		f.Fatalf("prepare: %.300s %q, %v; want %s", v.Vote, v.Reason, err, want)
	}
	return v
}

func (f *fixture) prepare(list string) *participant.Call {
	f.Helper()
	c := newBranch(commands(list))
	f.vote(c, "yes")
	return c
}

func (f *fixture) finish(c *participant.Call, phase participant.Phase, want participant.Outcome) {
	f.Helper()
	if o, err := f.db.Finish(f.Context(), inPhase(c, phase)); err != nil || o != want {
		f.Fatalf("%s: %s, %v; want %s", phase, o, err, want)
	}
}

func (f *fixture) commit(c *participant.Call) {
	f.Helper()
	f.finish(c, participant.PhaseCommit, participant.OutcomeCommitted)
}

func (f *fixture) rollback(c *participant.Call) {
	f.Helper()
	f.finish(c, participant.PhaseRollback, participant.OutcomeRolledBack)
}

// do runs commands that are separated by semicolons, and returns their responses in the same form.
func (f *fixture) do(script string) string {
	f.Helper()
	var responses []string
	for line := range strings.SplitSeq(script, ";") {
		var args []any
		for _, word := range strings.Fields(line) {
			args = append(args, word)
		}
		if len(args) == 0 {
			continue
		}
		response, err := f.direct.Do(f.Context(), args...).Result()
		if err != nil && err != goredis.Nil { //nolint:errorlint // it is never wrapped
			f.Fatalf("%s: %v", line, err)
		}
		responses = append(responses, fmt.Sprint(response))
	}
	return strings.Join(responses, "; ")
}

func (f *fixture) expect(script, want string) {
	f.Helper()
	if got := f.do(script); got != want {
		f.Errorf("%s: %s, want %s", script, got, want)
	}
}

func (f *fixture) expectNothingHeld() {
	f.Helper()
	f.expect("EXISTS assent:reserved assent:readers assent:prepared", "0")
}

// Each restart in the suite kills the server and replaces the agent.
func TestConformance(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	key := signature.NewClusterKey().Derive("shop").Text()
	var f *fixture
	var listener *httptest.Server
	serve := func() string {
		f = openOn(t, server)
		h, err := participant.Trust{Keys: []string{key}}.Handler("shop", f.db, participant.Limits{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		listener = httptest.NewServer(h)
		return listener.URL
	}
	url := serve()
	defer func() { listener.Close() }()
	payload := func(format string) func(string) json.RawMessage {
		return func(marker string) json.RawMessage { return commands(strings.ReplaceAll(format, "MARKER", marker)) }
	}
	const add = `{"op":"add","key":"MARKER","by":1}`
	rmtest.Run(t, rmtest.Target{
		Service: "shop", BaseURL: url, Key: key, OnePhase: true, InDoubt: true, StepTimeout: time.Minute,
		Succeed: payload(add), Results: payload(add), ReadOnly: payload(`{"op":"get","key":"MARKER"}`),
		Refuse: payload(add + `,{"op":"get","key":"missing","expect":"present"}`),
		Effects: func(ctx context.Context, marker string) (int, error) {
			n, err := f.direct.Get(ctx, marker).Int()
			if err == goredis.Nil { //nolint:errorlint // it is never wrapped
				err = nil
			}
			return n, err
		},
		Reserved: func(ctx context.Context, marker string) (int, error) {
			return f.direct.Eval(ctx, `local id = redis.call('HGET', 'assent:reserved', ARGV[1])
				return id and #cjson.decode(redis.call('HGET', 'assent:branch:' .. id, 'commands')) or 0`, nil, marker).Int()
		},
		Restart: func(context.Context) (string, error) {
			server.Kill()
			listener.Close()
			f.close()
			if err := server.Restart(); err != nil {
				return "", err
			}
			return serve(), nil
		},
	})
}
