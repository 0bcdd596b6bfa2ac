//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// registerEcho registers a service whose operations, and whose action "act", return their payloads. If hold is not nil,
// each prepare waits until it is closed.
func registerEcho(ctx context.Context, t *testing.T, url, name string, hold <-chan struct{}) {
	t.Helper()
	server := porttest.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a node may die in the middle of its call
		var call struct {
			Operations []struct{ Payload json.RawMessage }
		}
		switch {
		case r.URL.Path == "/do":
			_, _ = w.Write(body)
		case r.URL.Path != "/prepare":
			testkit.ServeAgreement(w, r)
		case json.Unmarshal(body, &call) != nil:
			w.WriteHeader(http.StatusBadRequest)
		default:
			if hold != nil {
				select {
				case <-hold:
				case <-r.Context().Done():
				}
			}
			fmt.Fprintf(w, `{"vote":"yes","results":[%s]}`, call.Operations[0].Payload)
		}
	}))
	t.Cleanup(server.Close)
	spec := fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"},
		"actions":{"act":{"do":"%[1]s/do","undo":"%[1]s/undo"}}}`, server.URL)
	if status, body := testkit.Send(ctx, t, http.MethodPut, url+"/v1/services/"+name, spec); status != http.StatusOK {
		t.Fatalf("register %s: %d %s", name, status, body)
	}
}

// resultsLoad submits transactions whose results are known, and checks every response.
type resultsLoad struct {
	t      *testing.T
	client *assent.Client
	stop   func()

	// promised is set once the log keeps results. A transaction that is submitted later must return them all. Until then,
	// a leader may flag them, and a leader of the previous release may lose them silently.
	promised atomic.Bool

	last, whole, flagged, empty atomic.Int64
	keyed                       sync.Map // the numbers of the transactions with a key, and whether their results are promised
}

func newResultsLoad(ctx context.Context, t *testing.T, urls []string) *resultsLoad {
	t.Helper()
	registerEcho(ctx, t, urls[0], "echo-a", nil)
	registerEcho(ctx, t, urls[0], "echo-b", nil)
	l := &resultsLoad{t: t, client: testkit.Value(assent.New(assent.Config{Endpoints: urls}))(t)}
	t.Cleanup(l.client.Close)
	return l
}

func (l *resultsLoad) run(ctx context.Context, clients int) {
	t := l.t
	working, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	l.stop = func() { cancel(); all.Wait() }
	t.Cleanup(l.stop)
	for range clients {
		all.Go(func() {
			for working.Err() == nil && !t.Failed() {
				n, promised := l.last.Add(1), l.promised.Load()
				if l.submit(ctx, n, promised, !promised); n%2 == 0 {
					l.keyed.Store(n, promised)
				}
			}
		})
	}
}

// submit sends transaction n, which has an idempotency key if n is even, and an action if n is a multiple of 3.
func (l *resultsLoad) submit(ctx context.Context, n int64, promised, mayBeEmpty bool) {
	key := strconv.FormatInt(n, 10)
	s := assent.Submission{Timeout: coveredTimeout, Decided: n%5 == 0}
	for i, service := range []string{"echo-a", "echo-b"} {
		s.Operations = append(s.Operations, assent.Operation{Service: service, Payload: 10*n + int64(i), Locks: []assent.Lock{assent.Exclusive(key)}})
	}
	if n%2 == 0 {
		s.IdempotencyKey = &key
	}
	if n%3 == 0 {
		s.Operations[1].Action = "act"
	}
	got, err := l.client.Submit(ctx, s)
	if err != nil {
		l.t.Errorf("transaction %d: %v", n, err)
		return
	}
	for i, op := range s.Operations {
		switch result, err := resultOf(got, i); {
		case result == fmt.Sprint(op.Payload):
			l.whole.Add(1)
		case errors.As(err, new(*assent.ResultsOmittedError)) && !promised:
			l.flagged.Add(1)
		case err == nil && (result == "" || result == "null") && mayBeEmpty:
			l.empty.Add(1)
		default:
			l.t.Errorf("branch %d of %s has the result %q, %v; want %d", i, got.ID, result, err, op.Payload)
		}
	}
}

// resultOf returns the result of a branch that has one operation or is an action, or "" if it has none.
func resultOf(t *assent.Transaction, branch int) (string, error) {
	if t.Branches[branch].Action != "" {
		result, err := t.Result(branch)
		return string(result), err
	}
	results, err := t.Results(branch)
	if len(results) == 0 {
		return "", err
	}
	return string(results[0]), err
}

// progress waits for the responses to some more transactions.
func (l *resultsLoad) progress(ctx context.Context) {
	l.t.Helper()
	goal := l.last.Load() + 30
	testkit.AwaitContext(ctx, l.t, "more transactions commit", func() bool { return l.last.Load() >= goal || l.t.Failed() })
}

// finish stops the load, and replays up to 500 of its keys. All nodes must be of this version, so no replay may be empty.
func (l *resultsLoad) finish(ctx context.Context) {
	l.stop()
	l.t.Logf("%d transactions: %d results are whole, %d flagged, and %d empty", l.last.Load(), l.whole.Load(), l.flagged.Load(), l.empty.Load())
	replays := 0
	l.keyed.Range(func(n, promised any) bool {
		l.submit(ctx, n.(int64), promised.(bool), false)
		replays++
		return replays < 500 && !l.t.Failed()
	})
	if replays == 0 || l.whole.Load() == 0 {
		l.t.Error("inconclusive: the load has checked no results")
	}
}

// Three loaded nodes change the leader of a shard ten times, by a stop or a crash. Every response has all its results.
func TestResultsSurviveTenChangesOfLeader(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	const shards = 2
	c := newCluster(t, shards)
	c.start(ctx)
	l := newResultsLoad(ctx, t, c.URLs())
	l.promised.Store(true)
	l.run(ctx, 8)
	for i := range uint32(10) {
		l.progress(ctx)
		leader := testkit.Value(c.AwaitLeader(ctx, i%shards, nil))(t)
		if i%3 == 2 {
			leader.Kill()
		} else if code := leader.Terminate(); code != 0 {
			t.Errorf("%s ended with exit code %d", leader.Name, code)
		}
		testkit.Value(c.AwaitLeader(ctx, i%shards, leader))(t)
		testkit.NoError(t, leader.Start(ctx, hashChecks))
	}
	l.progress(ctx)
	l.finish(ctx)
	c.quiet(ctx)
}

// The node and the PostgreSQL agent both die while a branch is prepared. The new agent cannot read the branch's row, so
// the node gets the RETURNING value after the commit, and stores it.
func TestPendingResultsOfPostgresArriveAfterTheCommit(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	binary, dir, server := build(t), t.TempDir(), pgBank(ctx, t)
	node := testkit.Value(serveproc.New(binary, filepath.Join(dir, "node")))(t)
	t.Cleanup(node.Kill)
	testkit.NoError(t, node.Start(ctx))
	agent := pgAgent(t, "pg", filepath.Join(dir, "agent.log"), server, node.URL)
	agent.start(t, binary)
	t.Cleanup(agent.kill)
	hold := make(chan struct{})
	registerEcho(ctx, t, node.URL, "slow", hold)
	registered(ctx, t, node, []string{"pg"})
	client := testkit.Value(assent.New(assent.Config{Endpoints: []string{node.URL}}))(t)
	t.Cleanup(client.Close)

	insert := json.RawMessage(`{"statements":[{"sql":"INSERT INTO transfer VALUES ('t', 42) RETURNING amount"}]}`)
	submit := func() string {
		got, err := client.Submit(ctx, assent.Submission{
			IdempotencyKey: new("t"), Timeout: coveredTimeout, Completed: true,
			Operations: []assent.Operation{{Service: "pg", Payload: insert}, {Service: "slow", Payload: 1}},
		})
		if err != nil {
			return err.Error()
		}
		result, err := resultOf(got, 0)
		return fmt.Sprintf("%s, %v", result, err)
	}
	first := make(chan string, 1)
	go func() { first <- submit() }()
	testkit.AwaitContext(ctx, t, "the branch is prepared", func() bool { return len(preparedInPostgres(ctx, t, server)) == 1 })
	node.Kill()
	agent.kill()
	close(hold)
	agent.start(t, binary)
	testkit.NoError(t, node.Start(ctx))

	const want = `{"statements":[{"row_count":1,"rows":[{"amount":42}]}]}, <nil>`
	if got := <-first; got != want {
		t.Errorf("the first response has %s, want %s", got, want)
	}
	testkit.NoError(t, node.Settled(ctx))
	agent.kill()
	node.Kill()
	testkit.NoError(t, node.Start(ctx))
	if got := submit(); got != want {
		t.Errorf("a replay without the agent has %s, want %s", got, want)
	}
}
