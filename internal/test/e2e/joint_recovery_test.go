//go:build integration

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/test/support/jointtest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// jointServer is the server of a jointPair.
type jointServer struct {
	kind, driver string // of its agents, and for sql.Open
	dsn          func(database string) string
	query        func(ctx context.Context, database string, statements ...string) (string, error)
	home         string // a database that exists
	marks        string // the table
	listPrepared string
	join         func(jointtest.Pod, testing.TB, string, *sql.DB) jointtest.Database
}

func postgreSQLForJointCommits(t *testing.T) jointServer {
	server := pgtest.Start(t)
	return jointServer{
		kind: "postgres", driver: "pgx", dsn: server.DSN, query: server.Query, home: "postgres",
		marks: "assent_local.decision", listPrepared: "SELECT gid FROM pg_prepared_xacts", join: jointtest.Pod.Join,
	}
}

// jointPair is two databases in which a pod abandons joint commits. Their names are those of their services.
type jointPair struct {
	server         jointServer
	orders, ledger jointtest.Database
	decided        map[string]bool // by the key of the row that the commit inserts
}

func newJointPair(ctx context.Context, t *testing.T, server jointServer) *jointPair {
	p := &jointPair{server: server, decided: map[string]bool{}}
	for name, d := range map[string]*jointtest.Database{"orders": &p.orders, "ledger": &p.ledger} {
		testkit.Value(server.query(ctx, server.home, "CREATE DATABASE "+name))(t)
		testkit.Value(server.query(ctx, name, "CREATE TABLE entry (id varchar(36) PRIMARY KEY)"))(t)
		d.Service, d.DB = name, testkit.Value(sql.Open(server.driver, server.dsn(name)))(t)
		t.Cleanup(func() { d.DB.Close() })
	}
	return p
}

func (p *jointPair) join(t *testing.T, pod jointtest.Pod) {
	p.orders, p.ledger = p.server.join(pod, t, "orders", p.orders.DB), p.server.join(pod, t, "ledger", p.ledger.DB)
}

// abandon leaves one branch prepared whose commit is decided, and one whose commit is not. It returns the id of the latter.
func (p *jointPair) abandon(ctx context.Context, t *testing.T, decider, branch jointtest.Database) (undecided string) {
	for _, decided := range []bool{true, false} {
		key := assent.NewID()
		c := jointtest.New(decider, branch).Begin(t, "READ COMMITTED", "INSERT INTO entry VALUES ('"+key+"')")
		testkit.NoError(t, c.Prepare(ctx, branch))
		if decided {
			testkit.NoError(t, c.Decide(ctx))
		}
		c.Die()
		p.decided[key], undecided = decided, c.ID
	}
	return undecided
}

func (p *jointPair) awaitRecovery(ctx context.Context, t *testing.T) {
	t.Helper()
	testkit.AwaitContext(ctx, t, "no branch is prepared", func() bool {
		return testkit.Value(p.server.query(ctx, p.server.home, p.server.listPrepared))(t) == ""
	})
	for key, decided := range p.decided {
		for _, name := range []string{"orders", "ledger"} {
			if found := testkit.Value(p.server.query(ctx, name, "SELECT id FROM entry WHERE id = '"+key+"'"))(t) != ""; found != decided {
				t.Errorf("%s has the row %s: %t, want %t", name, key, found, decided)
			}
		}
	}
}

func TestRestoredClusterRecoversJointCommits(t *testing.T) {
	t.Parallel()
	restoredClusterRecoversJointCommits(t, postgreSQLForJointCommits(t))
}

// The backup predates the joint commits, and the pod makes them while no node runs. The agents run inside the node.
func restoredClusterRecoversJointCommits(t *testing.T, server jointServer) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	binary, dir, p := build(t), t.TempDir(), newJointPair(ctx, t, server)
	config, backup, restored := filepath.Join(dir, "assent.yaml"), filepath.Join(dir, "backup"), filepath.Join(dir, "restored")
	replaceFile(t, config, fmt.Sprintf("agents:\n  - %s: {service: orders, dsn: %q}\n  - %s: {service: ledger, dsn: %q}\n",
		server.kind, server.dsn("orders"), server.kind, server.dsn("ledger")))
	node := serve(ctx, t, binary, filepath.Join(dir, "first"), "--shards", "3", "--config", config)
	p.join(t, jointtest.NewPod(t, node.URL))
	command(ctx, t, binary, "", "backup", "--out", backup, "--url", node.URL)
	node.Kill()

	undecided := p.abandon(ctx, t, p.orders, p.ledger)
	p.abandon(ctx, t, p.ledger, p.orders)
	command(ctx, t, binary, "assent cluster release", "restore", "--from", backup, "--data", restored, "--node", "node-1")
	node = serve(ctx, t, binary, restored, "--config", config)
	check := testkit.Value(jointtest.NewPod(t, node.URL).Check(ctx, p.orders, undecided, false))(t)
	if check.Cause != joint.Silent || check.Explanation != "orders cannot be checked (the cluster is paused)" {
		t.Errorf("the check of a paused cluster: %+v", check)
	}
	endPause(ctx, t, "--url", node.URL)
	p.awaitRecovery(ctx, t)
}
