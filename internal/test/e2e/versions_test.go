//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var versionRounds = flag.Int("versions.rounds", 1, "how often TestVersions restarts every node as the other version and back")

// TestVersions runs a cluster whose nodes, services, agents and clients are partly of a
// release and partly of this source, while money moves. Nodes change to the new
// version and back, one at a time, and one is old until the end: so the log may not reach
// a level that only the new version knows. Every transfer is in all places or in none, and
// only a lack of money aborts one. No result is ever wrong, and none is missing once the log has the new level.
func TestVersions(t *testing.T) { eachRelease(t, (*release).isLatest, mixVersions) }

func mixVersions(t *testing.T, r *release) {
	versions := [2]string{must(t, r.assent), build(t)}
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(5+3**versionRounds)*time.Minute)
	defer cancel()
	dir := t.TempDir()
	c, err := serveproc.NewPlainCluster(versions[0], dir, 3, "--shards", "3")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	if err := c.Start(ctx); err != nil {
		t.Fatal(err)
	}
	urls := c.URLs()

	services := []string{"pg-a", "pg-b", "book"}
	var servers []*pgtest.Cluster
	participants := map[string]*child{"book": {
		log:  filepath.Join(dir, "book.log"),
		args: []string{"ledger", "--name", "book", "--dir", dir, "--listen", porttest.Address(t), "--coordinator", strings.Join(urls, ",")},
	}}
	for _, name := range services[:2] {
		server := pgBank(ctx, t)
		servers = append(servers, server)
		participants[name] = pgAgent(t, name, filepath.Join(dir, name+".log"), server, strings.Join(urls, ","))
	}
	runs := [3]int{0, 1, 0} // versions of the services
	for i, name := range services {
		participants[name].start(t, versions[runs[i]])
		t.Cleanup(participants[name].kill)
	}
	registered(ctx, t, c.Nodes[0], services)

	load := &ledger.Load{Coordinator: urls[0], Others: urls[1:], Clients: 4, Operations: pgTransfer}
	load.Why = func(reason, message string) {
		if reason != "VOTED_NO" || !strings.Contains(message, "account_balance_check") {
			t.Errorf("a transfer was aborted though its account had the money: %s: %s", reason, message)
		}
	}
	runCtx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- load.Run(runCtx, time.Minute) }()
	more := func() { t.Helper(); reach(ctx, t, load, load.Committed.Load()+load.Aborted.Load()+20, done) }
	results := newResultsLoad(ctx, t, urls)
	results.run(ctx, 2)
	more()

	// Each number is a node that becomes the other version.
	changes := []int{0}
	for range *versionRounds {
		changes = append(changes, 1, 0, 2, 1, 0, 2)
	}
	changes = append(changes, 1, 2)
	var node [3]int // versions of the nodes
	told := map[string]string{}
	for i, n := range changes {
		for _, other := range c.Nodes {
			if other.Died() { // for example, on an unknown record
				t.Fatalf("%s exited with versions %v\n%s", other.Name, node, other.Report(ctx))
			}
		}
		if i == len(changes)/2 {
			for j, name := range services {
				runs[j] = 1 - runs[j]
				participants[name].kill()
				participants[name].start(t, versions[runs[j]])
			}
		}
		node[n] = 1 - node[n]
		if i%2 == 0 {
			c.Nodes[n].Kill()
		} else if code := c.Nodes[n].Terminate(); code != 0 {
			t.Errorf("%s ended with exit code %d\n%s", c.Nodes[n].Name, code, c.Nodes[n].Report(ctx))
		}
		c.Nodes[n].Use(versions[node[n]])
		if err := c.Nodes[n].Start(ctx); err != nil {
			t.Fatalf("%s as version %d beside %v: %v", c.Nodes[n].Name, node[n], node, err)
		}
		more()
		// Use a client of the other version.
		id, state := byCommand(ctx, t, versions[1-node[n]], urls[n])
		told[id] = state
	}
	more()
	if err := oneBack(ctx, c.Nodes[0], r, versions, more); err != nil {
		t.Fatal(err)
	}
	// One shard has the new level now. After the first round, each shard has had a new leader, which has raised its level too.
	for _, promised := range []bool{false, true} {
		results.promised.Store(promised)
		for _, n := range c.Nodes {
			results.progress(ctx)
			n.Kill()
			if err := n.Start(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
	more()
	results.finish(ctx)
	stop()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err := c.Settled(ctx); err != nil {
		t.Fatal(err)
	}
	participants["book"].kill() // its file is read below
	committed := 0
	for _, state := range told {
		if strings.HasPrefix(state, "commit") {
			committed++
		}
	}
	t.Logf("%d transfers committed, %d aborted, %d sent again; of %d by command %d committed",
		load.Committed.Load(), load.Aborted.Load(), load.Retried.Load(), len(told), committed)
	if committed == 0 || load.Committed.Load() == 0 {
		t.Error("inconclusive: the load or the command line committed nothing")
	}
	maps.Copy(told, load.Told())
	auditPostgres(ctx, t, servers, filepath.Join(dir, "book.db"), told)
}

// refusal matches the error for records written by a newer version.
var refusal = regexp.MustCompile(`written by a newer version|this binary knows \d+`)

// oneBack downgrades one node of a fully upgraded cluster, and upgrades it again. If the new
// version has a higher log level, the log soon reaches it, after which the old version must
// exit with an explanation.
func oneBack(ctx context.Context, n *serveproc.Process, r *release, versions [2]string, more func()) error {
	for {
		n.Kill()
		n.Use(versions[0])
		err := n.Start(ctx)
		n.Kill()
		n.Use(versions[1])
		if err := n.Start(ctx); err != nil {
			return err
		}
		more()
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("the log did not reach level %d: %w", txn.Level, ctx.Err())
		case txn.Level == r.level && err != nil:
			return fmt.Errorf("the log has no newer level, but the version before does not go on with it: %w", err)
		case txn.Level == r.level:
			return nil
		case err == nil: // it started before the level was raised
		case !errors.Is(err, serveproc.ErrExited) || !refusal.MatchString(err.Error()):
			return fmt.Errorf("the version before does not say that it cannot read a log of level %d: %w", txn.Level, err)
		default:
			return nil
		}
	}
}

// byCommand runs an interactive transfer with the command line.
func byCommand(ctx context.Context, t *testing.T, binary, url string) (id, state string) {
	t.Helper()
	assent := func(args ...string) (string, int) {
		t.Helper()
		cmd := exec.CommandContext(ctx, binary, append(args, "--url", url, "--retry-for", "30s")...)
		for {
			out, err := cmd.Output()
			var exit *exec.ExitError
			switch {
			case err == nil:
				return strings.TrimSpace(string(out)), 0
			case errors.As(err, &exit) && exit.ExitCode() == 1:
				return string(out), 1
			case errors.As(err, &exit) && exit.ExitCode() == 3 && ctx.Err() == nil: // unknown outcome: retry unchanged
				cmd = exec.CommandContext(ctx, binary, cmd.Args[1:]...)
			default:
				t.Fatalf("%v: %v\n%s\n%s", cmd.Args, err, out, exit.Stderr)
			}
		}
	}
	id, code := assent("txn", "begin", "--timeout", "1m", "--idle-timeout", "1m")
	if code != 0 {
		t.Fatalf("txn begin: exit code %d: %s", code, id)
	}
	step := []string{"txn", "step", id, "1"}
	for _, o := range pgTransfer(id) {
		operation := o.(map[string]any)
		payload, err := json.Marshal(operation["payload"])
		if err != nil {
			t.Fatal(err)
		}
		step = append(step, "--op", fmt.Sprintf("%s=%s", operation["service"], payload))
		for _, l := range operation["locks"].([]any) {
			step = append(step, "--lock", fmt.Sprintf("%s=%s", operation["service"], l.(map[string]string)["key"]))
		}
	}
	if _, code := assent(step...); code != 0 {
		return id, "aborted"
	}
	if _, code := assent("txn", "commit", id); code != 0 {
		return id, "aborted"
	}
	return id, "committed"
}
