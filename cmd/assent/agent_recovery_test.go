//go:build integration

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/participant"
)

// realDatabase has a table or key "counter", which is 0 at first.
type realDatabase struct {
	kind, dsn string
	increment string // a payload that adds 1 to the counter
	decidedBy string // of its prepares
	counter   func() (string, error)

	query   func(statement string) (string, error) // nil unless it is an SQL database
	waiting string                                 // counts the ALTER statements that wait for a lock
}

func startDatabase(t *testing.T, kind string) *realDatabase {
	t.Helper()
	d := &realDatabase{kind: kind, increment: `{"statements":[{"sql":"UPDATE counter SET n = n + 1"}]}`}
	d.counter = func() (string, error) { return d.query("SELECT n FROM counter") }
	setup := []string{"CREATE TABLE counter (id int PRIMARY KEY, n int)", "INSERT INTO counter VALUES (1, 0)"}
	switch kind {
	case "postgres":
		s := pgtest.Start(t)
		if err := s.SQL(t.Context(), "postgres", setup...); err != nil {
			t.Fatal(err)
		}
		d.dsn, d.waiting = s.DSN("postgres"), "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'ALTER%' AND wait_event_type = 'Lock'"
		d.query = func(statement string) (string, error) { return s.Query(t.Context(), "postgres", statement) }
	case "mysql":
		s := mysqltest.Start(t, mysqltest.Options{})
		name := s.Database(t, setup...)
		d.dsn = s.DSN(name)
		d.waiting = "SELECT count(*) FROM information_schema.processlist WHERE info LIKE 'ALTER%' AND state IN ('preparing for alter table', 'Waiting for table metadata lock')"
		d.query = func(statement string) (string, error) { return s.Query(t.Context(), name, statement) }
	default:
		s := redistest.Start(t, redistest.Options{})
		client := s.Client(t, 0)
		d.dsn, d.increment = s.DSN(0), `{"commands":[{"op":"add","key":"counter","by":1}]}`
		d.counter = func() (string, error) {
			n, err := client.IncrBy(t.Context(), "counter", 0).Result()
			return fmt.Sprint(n), err
		}
	}
	return d
}

// prepare sends the prepare of an increment to an agent that stops afterwards, and returns the vote.
func (d *realDatabase) prepare(t *testing.T, cluster, id string) string {
	t.Helper()
	flags := []string{"--service=bank", "--dsn=" + d.dsn, "--coordinator=http://127.0.0.1:1"}
	if d.query != nil {
		flags = append(flags, "--allow-sql", "--isolation=read committed")
	}
	settings, err := databases.Agent(d.kind, flags...)
	if err != nil {
		t.Fatal(err)
	}
	a, err := agent.Open(t.Context(), settings, "", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	operations := []json.RawMessage{json.RawMessage(d.increment)}
	v, err := a.Resource().Prepare(t.Context(), &participant.Call{
		Phase: participant.PhasePrepare, Cluster: cluster, Transaction: id, Branch: 1, Service: "bank", Term: 1, Shards: 1,
		DecidedBy: d.decidedBy, Operations: operations, Count: 1, Digest: participant.Digest(operations),
	})
	if err != nil {
		t.Fatal(err)
	}
	return v.Vote
}

func recentID(n byte) string {
	return txnid.New(uint64(time.Now().UnixMilli()), [10]byte{9: n}).String()
}

func TestAgentFinishEndsPreparedBranches(t *testing.T) {
	for _, kind := range []string{"postgres", "mysql", "redis"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			testAgentFinish(t, startDatabase(t, kind))
		})
	}
}

func testAgentFinish(t *testing.T, d *realDatabase) {
	const cluster = "c0ffee00c0ffee00c0ffee00c0ffee00"
	var answer atomic.Pointer[response]
	coordinator := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.URL.Path == "/v1/cluster":
			fmt.Fprintf(w, `{"cluster":%q}`, cluster)
		case strings.HasSuffix(r.URL.Path, "/rollback"):
			fmt.Fprint(w, `{"state":"aborted"}`)
		case strings.HasSuffix(r.URL.Path, "/check"):
			fmt.Fprintf(w, `{"ruling":%q}`, localcommit.NoRuling)
		default:
			w.WriteHeader(answer.Load().status)
			fmt.Fprint(w, answer.Load().body)
		}
	}))
	defer coordinator.Close()
	finish := func(wantCode int, want string, args ...string) {
		t.Helper()
		code, out, errText := assent(t, "", append([]string{"agent", "finish", "--kind", d.kind, "--dsn", d.dsn, "--coordinator", coordinator.URL}, args...)...)
		if code != wantCode || !strings.Contains(out+errText, want) {
			t.Fatalf("%q: exit code %d, want %d and %q\n%s%s", args, code, wantCode, want, out, errText)
		}
	}
	finish(exitOK, "no branch is prepared")
	finish(exitUsage, "not a transaction id", "--commit", "all")
	finish(exitUsage, "not a branch number", "--commit", recentID(0)+"/0")

	commits := 0
	for i, tt := range []struct {
		status   int
		body     string
		rejected []string
		accepted []string
	}{
		{200, `{"state":"committed"}`, []string{"--rollback"}, []string{"--commit"}},
		{200, `{"state":"aborted","branches":[{"id":"1"}]}`, []string{"--commit"}, []string{"--rollback"}},
		{200, `{"state":"aborted","branches":[]}`, nil, []string{"--commit"}},
		{200, `{"state":"aborting","restored":true}`, nil, []string{"--commit"}},
		{200, `{"state":"preparing","restored":true}`, []string{"--commit", "--rollback"}, []string{"--force", "--rollback"}},
		{404, refusedBy("NOT_FOUND", ""), nil, []string{"--rollback"}},
		{404, refusedBy("NOT_FOUND", ""), nil, []string{"--commit"}},
		{410, refusedBy("ID_EXPIRED", ""), nil, []string{"--commit"}},
	} {
		answer.Store(&response{status: tt.status, body: tt.body})
		id := recentID(byte(i))
		if vote := d.prepare(t, cluster, id); vote != "yes" {
			t.Fatalf("%s: vote = %q, want yes", tt.body, vote)
		}
		for _, flag := range tt.rejected {
			finish(exitRefused, "does not confirm", flag, id)
		}
		finish(exitOK, id+"/1")
		finish(exitRefused, "is not prepared", "--force", "--commit", id+"/2")
		finish(exitOK, id+"/1 is ", append(tt.accepted, " "+strings.ToUpper(id)+"/1")...)

		wantVote := "no" // the outcome row keeps a late prepare from running again
		if tt.accepted[0] == "--commit" {
			commits, wantVote = commits+1, "yes"
		}
		if vote := d.prepare(t, cluster, id); vote != wantVote {
			t.Errorf("%s: a late prepare voted %q, want %q", tt.body, vote, wantVote)
		}
		finish(exitOK, "no branch is prepared")
		if got, err := d.counter(); err != nil || got != fmt.Sprint(commits) {
			t.Errorf("%s: counter = %s, %v; want %d", tt.body, got, err, commits)
		}
	}

	id := recentID(100)
	d.prepare(t, cluster, id)
	finish(exitFailed, "reservation", "--force", "--discard", "--commit", id)                             // it is none, so it stays prepared
	finish(exitRefused, id+"/1 is rolled back", "--force", "--rollback", id, "--rollback", recentID(101)) // the second is not prepared
}

// An ALTER TABLE waits for a prepared branch, and another operation's table is gone. The agent must end the branch
// all the same, and report the operation until its table is back.
func TestAgentStartsDuringMigration(t *testing.T) {
	for _, kind := range []string{"postgres", "mysql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			testAgentStartsDuringMigration(t, startDatabase(t, kind))
		})
	}
}

func testAgentStartsDuringMigration(t *testing.T, d *realDatabase) {
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	url, logged, data, file := "http://"+address, &testkit.LogBuffer{}, t.TempDir(), filepath.Join(t.TempDir(), "bank.yaml")
	const operations = `operations:
  add: {statements: [{sql: UPDATE counter SET n = n + 1}]}
  report: {statements: [{sql: SELECT count(*) AS n FROM legacy}]}
`
	if err := os.WriteFile(file, []byte(operations), 0o600); err != nil {
		t.Fatal(err)
	}
	background := func(args ...string) (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { runWith(ctx, args, &streams{strings.NewReader(""), io.Discard, logged}, databases) })
		return func() { cancel(); running.Wait() }
	}
	await := func(what string, done func() bool) {
		t.Helper()
		if !testkit.Poll(done) {
			t.Fatalf("timed out waiting for %s:\n%s", what, logged)
		}
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	get := func(path string) string {
		resp, err := client.Get(url + path)
		if err != nil {
			return ""
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // the caller retries
		return string(body)
	}
	submit := func(op string, wantCode int, want string) {
		t.Helper()
		code, out, errText := assent(t, "", "txn", "submit", "--url", url, "--op", `bank={"op":"`+op+`"}`)
		if (code == exitOK) != (wantCode == exitOK) || !strings.Contains(out+errText, want) {
			t.Errorf("%s: exit code %d, want %q\n%s%s", op, code, want, out, errText)
		}
	}

	defer background("serve", "--data", data, "--http", address, "--grpc", "")()
	var status struct{ Cluster string }
	await("the coordinator", func() bool { return json.Unmarshal([]byte(get("/v1/cluster")), &status) == nil && status.Cluster != "" })
	id := recentID(1)
	if vote := d.prepare(t, status.Cluster, id); vote != "yes" {
		t.Fatalf("vote = %q, want yes", vote)
	}
	var altered atomic.Bool
	go func() {
		_, err := d.query("ALTER TABLE counter ADD COLUMN note text")
		altered.Store(err == nil)
	}()
	await("the ALTER to block", func() bool { n, _ := d.query(d.waiting); return n == "1" })

	defer background("agent", d.kind, "--service", "bank", "--dsn", d.dsn, "--coordinator", url, "--operations", file, "--isolation=read committed")()
	await("the cancel of the orphan", func() bool {
		code, _, _ := assent(t, "", "recovery", "cancel", id, "--reason", "made by hand", "--url", url)
		return code == exitOK
	})
	await("the rollback to unblock the ALTER", altered.Load)
	await("the finding", func() bool { return strings.Contains(get("/v1/findings"), "line 3: operation report") })
	await("its metric", func() bool { return strings.Contains(get("/metrics"), `assent_finding{kind="operation_disabled"`) })
	submit("add", exitOK, "committed")
	submit("report", exitRefused, "report is disabled")

	if _, err := d.query("CREATE TABLE legacy (id int PRIMARY KEY)"); err != nil {
		t.Fatal(err)
	}
	await("the finding to clear", func() bool { return !strings.Contains(get("/v1/findings"), "operation_disabled") })
	submit("report", exitOK, "committed")
}
