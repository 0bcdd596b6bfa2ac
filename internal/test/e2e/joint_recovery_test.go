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

// jointPair is two databases in which a pod abandons joint commits. Their names are those of their services.
type jointPair struct {
	server         *pgtest.Cluster
	orders, ledger jointtest.Database
	decided        map[string]bool // by the key of the row that the commit inserts
}

func newJointPair(ctx context.Context, t *testing.T) *jointPair {
	p := &jointPair{server: pgtest.Start(t), decided: map[string]bool{}}
	for name, d := range map[string]*jointtest.Database{"orders": &p.orders, "ledger": &p.ledger} {
		testkit.NoError(t, p.server.SQL(ctx, "postgres", "CREATE DATABASE "+name))
		testkit.NoError(t, p.server.SQL(ctx, name, "CREATE TABLE entry (id text PRIMARY KEY)"))
		d.Service, d.DB = name, testkit.Value(sql.Open("pgx", p.server.DSN(name)))(t)
		t.Cleanup(func() { d.DB.Close() })
	}
	return p
}

func (p *jointPair) join(t *testing.T, pod jointtest.Pod) {
	p.orders, p.ledger = pod.Join(t, "orders", p.orders.DB), pod.Join(t, "ledger", p.ledger.DB)
}

// abandon leaves one branch prepared whose commit is decided, and one whose commit is not. It returns the id of the latter.
func (p *jointPair) abandon(ctx context.Context, t *testing.T, decider, branch jointtest.Database) (undecided string) {
	for _, decided := range []bool{true, false} {
		key := assent.NewID()
		c := jointtest.Begin(t, "READ COMMITTED", "INSERT INTO entry VALUES ('"+key+"')", decider, branch)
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
		return testkit.Value(p.server.Query(ctx, "postgres", "SELECT count(*) FROM pg_prepared_xacts"))(t) == "0"
	})
	for key, decided := range p.decided {
		for _, name := range []string{"orders", "ledger"} {
			expectRows(ctx, t, p.server, name, "SELECT count(*) FROM entry WHERE id = '"+key+"'", map[bool]string{true: "1", false: "0"}[decided])
		}
	}
}

// The backup predates the joint commits, and the pod makes them while no node runs. The agents run inside the node.
func TestRestoredClusterRecoversJointCommits(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	binary, dir, p := build(t), t.TempDir(), newJointPair(ctx, t)
	config, backup, restored := filepath.Join(dir, "assent.yaml"), filepath.Join(dir, "backup"), filepath.Join(dir, "restored")
	replaceFile(t, config, fmt.Sprintf("agents:\n  - postgres: {service: orders, dsn: %q}\n  - postgres: {service: ledger, dsn: %q}\n",
		p.server.DSN("orders"), p.server.DSN("ledger")))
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
