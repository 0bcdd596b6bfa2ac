//go:build integration

package e2e

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/jointtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// jointOperator runs commands for a jointPair and its node.
type jointOperator struct {
	*jointPair
	node *serveproc.Process
}

// startJointOperator starts a node and both agents, and probes the databases.
func startJointOperator(ctx context.Context, t *testing.T, server jointServer) (o *jointOperator, orders, ledger *child) {
	o = &jointOperator{newJointPair(ctx, t, server), serve(ctx, t, build(t), filepath.Join(t.TempDir(), "node"))}
	orders, ledger = o.startAgent(t, "orders"), o.startAgent(t, "ledger")
	o.join(t, jointtest.NewPod(t, o.node.URL))
	return o, orders, ledger
}

func (o *jointOperator) startAgent(t *testing.T, name string) *child {
	return startDeclaredAgent(t, t.TempDir(), o.server.kind, name, o.server.dsn(name), "operations: {}", o.node.URL)
}

func (o *jointOperator) run(ctx context.Context, t *testing.T, line string, succeeds bool, says ...string) {
	t.Helper()
	out, err := exec.CommandContext(ctx, build(t), strings.Fields(line)...).CombinedOutput()
	if (err == nil) != succeeds {
		t.Fatalf("%s: %v\n%s", line, err, out)
	}
	for _, text := range says {
		if !strings.Contains(string(out), text) {
			t.Errorf("%s does not say %q:\n%s", line, text, out)
		}
	}
}

// on returns a command of `assent agent` for a database.
func (o *jointOperator) on(database, line string) string {
	return "agent " + line + " --coordinator " + o.node.URL + " --kind " + o.server.kind + " --dsn " + o.server.dsn(database)
}

func TestRebindEndsJointCommitsAsTheirChecksSay(t *testing.T) {
	t.Parallel()
	rebindEndsJointCommits(t, postgreSQLForJointCommits(t))
}

// The cluster is lost while each database has branches that the other decides.
func rebindEndsJointCommits(t *testing.T, server jointServer) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	o, orders, ledger := startJointOperator(ctx, t, server)
	orders.kill()
	ledger.kill()
	o.node.Kill()
	atLedger, atOrders := o.abandon(ctx, t, o.orders, o.ledger), o.abandon(ctx, t, o.ledger, o.orders)
	decided := testkit.Value(server.query(ctx, "ledger", "SELECT txn FROM "+server.marks+" WHERE scope LIKE '%-%'"))(t)
	o.node = serve(ctx, t, build(t), filepath.Join(t.TempDir(), "node"))

	o.run(ctx, t, o.on("orders", "rebind --dry-run"), true, "JOINT COMMIT", atOrders, decided, "has decided local commits or joint commits")
	o.run(ctx, t, o.on("orders", "rebind --rollback all"), false, atOrders+": the check has no result")
	o.run(ctx, t, o.on("orders", "rebind --force"), true, atOrders+" stays prepared", "now belongs")
	o.run(ctx, t, o.on("orders", "finish --commit "+decided), false, "the check has no result")
	o.startAgent(t, "orders")
	registered(ctx, t, o.node, []string{"orders"})

	o.run(ctx, t, o.on("ledger", "rebind --commit all"), false, "use --rollback "+atLedger)
	o.run(ctx, t, o.on("ledger", "rebind"), true, atLedger, "now belongs")
	o.startAgent(t, "ledger")
	registered(ctx, t, o.node, []string{"ledger"})

	o.run(ctx, t, o.on("orders", "finish"), true, atOrders, decided, o.orders.Cluster)
	o.run(ctx, t, o.on("orders", "finish --commit "+atOrders), false, "use --rollback "+atOrders)
	o.run(ctx, t, o.on("orders", "finish --rollback "+decided), false, "use --commit "+decided)
	o.run(ctx, t, o.on("orders", "finish --rollback "+atOrders), true, "is rolled back")
	o.run(ctx, t, o.on("orders", "finish --commit "+decided), true, "is committed")
	o.awaitRecovery(ctx, t)
	o.join(t, jointtest.NewPod(t, o.node.URL))
}

func TestServiceStaysWhileAJointCommitNeedsIt(t *testing.T) {
	t.Parallel()
	serviceStaysWhileAJointCommitNeedsIt(t, postgreSQLForJointCommits(t))
}

func serviceStaysWhileAJointCommitNeedsIt(t *testing.T, server jointServer) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	o, orders, ledger := startJointOperator(ctx, t, server)
	remove := "service delete --url " + o.node.URL + " "
	orders.kill()
	undecided := o.abandon(ctx, t, o.orders, o.ledger)
	for _, name := range []string{"orders", "ledger"} {
		o.run(ctx, t, remove+name, false, "STILL_NEEDED", `service "`+name+`" is needed to end joint commit`)
	}

	// No agent can list the branches now. They survive the removal of their decider, and end once it is back.
	ledger.kill()
	o.run(ctx, t, remove+"orders", true, "is removed")
	o.run(ctx, t, o.on("ledger", "finish --commit "+undecided), false, "the check has no result", "--force")
	o.run(ctx, t, o.on("ledger", "finish --force --rollback "+undecided), true, "is rolled back")
	ledger.start(t, build(t))
	orders.start(t, build(t))
	o.awaitRecovery(ctx, t)
	o.run(ctx, t, remove+"ledger", true, "is removed")
}
