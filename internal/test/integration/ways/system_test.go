//go:build integration

package ways

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var prebuilt = flag.String("ways.binary", "", "the absolute path of the assent binary to test; by default, the test builds one")

const (
	shards   = 3
	database = "db" // the agent's service

	// patience bounds each cell. The product's timeouts are set to never, so that a slow machine cannot trigger them.
	patience = 3 * time.Minute
	never    = 10 * time.Minute

	// The table has no unique constraint, so only Assent can prevent a duplicate.
	schema      = `CREATE TABLE entry (account text, name text); CREATE TABLE contended AS SELECT 1 AS id`
	insertEntry = `INSERT INTO entry VALUES ($1, $2)`
	operations  = `
operations:
  enter:
    params: {account: string, name: string}
    locks: ["account/{account}"]
    statements:
      - {sql: "` + insertEntry + `", args: [account, name]}
  count:
    params: {account: string}
    locks: [{key: "account/{account}", mode: shared}]
    statements:
      - {sql: "SELECT count(*) AS writes FROM entry WHERE account = $1", args: [account]}
`
)

// system has the processes that all cells share. Cells run one at a time.
type system struct {
	cluster *serveproc.Cluster
	db      *sql.DB
	agent   gates

	agentURL  string
	agentArgs []string
	agentLog  *os.File
	agentCmd  *exec.Cmd // nil while the agent is stopped
}

func startSystem(t *testing.T) *system {
	s, dir, binary := &system{}, t.TempDir(), *prebuilt
	if binary == "" {
		binary = filepath.Join(dir, "assent")
		out, err := exec.Command("go", "build", "-ldflags=-s", "-o", binary, "github.com/assent-tx/assent/cmd/assent").CombinedOutput()
		if err != nil {
			t.Fatalf("go build: %v\n%s", err, out)
		}
	}
	dsn := pgtest.Start(t).DSN("postgres")
	var err error
	s.db, err = sql.Open("pgx", dsn)
	testkit.NoError(t, err)
	t.Cleanup(func() { s.db.Close() })
	_, err = s.db.Exec(schema)
	testkit.NoError(t, err)

	s.cluster, err = serveproc.NewPlainCluster(binary, dir, 3, "--shards", strconv.Itoa(shards),
		"--max-prepared-time", "0s", "--prepare-timeout", never.String(), "--finish-timeout", never.String())
	testkit.NoError(t, err)
	t.Cleanup(s.cluster.Close)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	testkit.NoError(t, s.cluster.Start(ctx))

	file, address := filepath.Join(dir, "operations.yaml"), porttest.Address(t)
	testkit.NoError(t, os.WriteFile(file, []byte(operations), 0o600))
	proxy := porttest.NewServer(t, s.agent.around(&httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: address}) },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}))
	t.Cleanup(proxy.Close)
	s.agentURL = "http://" + address
	s.agentArgs = []string{
		binary, "agent", "postgres", "--service", database, "--dsn", dsn, "--operations", file, "--isolation", "read committed",
		"--coordinator", strings.Join(s.cluster.URLs(), ","), "--listen", address, "--advertise", proxy.URL, "--no-batch",
		"--prepare-timeout", never.String(), "--open-idle", never.String(), "--statement-timeout", "2m", "--lock-timeout", "1m",
	}
	s.agentLog, err = os.Create(filepath.Join(dir, "agent.log"))
	testkit.NoError(t, err)
	t.Cleanup(func() {
		s.stopAgent()
		s.agentLog.Close()
		if t.Failed() {
			text, _ := os.ReadFile(s.agentLog.Name()) // best effort
			t.Logf("the agent's log ends:\n%s", text[max(0, len(text)-2000):])
		}
	})
	return s
}

func (s *system) stopAgent() {
	if s.agentCmd != nil {
		_ = s.agentCmd.Process.Kill() // fails only if the agent has exited
		_ = s.agentCmd.Wait()         // reports the kill
		s.agentCmd = nil
	}
}

func (c *cell) startAgent() {
	cmd := exec.Command(c.agentArgs[0], c.agentArgs[1:]...)
	cmd.Stdout, cmd.Stderr = c.agentLog, c.agentLog
	testkit.NoError(c.T, cmd.Start())
	c.agentCmd = cmd
	testkit.AwaitContext(c.ctx, c, "the agent's registration", func() bool {
		if _, err := (request{method: "GET", path: "/healthz"}).send(c.ctx, c.agentURL, ""); err != nil {
			return false
		}
		got := c.call("GET", "/v1/services/"+database, "")
		return got.has("assent.check") && got.has("/vote") && !got.has(`"operations_pending":true`)
	})
}

// killLeader kills the leader of a transaction's home shard, and restarts that node once another has taken over.
func (c *cell) killLeader(id string) {
	c.Helper()
	parsed, err := txnid.Parse(id)
	testkit.NoError(c.T, err)
	home := parsed.Shard(shards)
	leader, err := c.cluster.AwaitLeader(c.ctx, home, nil)
	testkit.NoError(c.T, err)
	leader.Kill()
	_, err = c.cluster.AwaitLeader(c.ctx, home, leader)
	testkit.NoError(c.T, errors.Join(err, leader.Start(c.ctx)))
}
