//go:build deep

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// latentFaults do not stop orders by themselves. Status must report each, or else orders must survive a failover.
var latentFaults = []struct {
	name    string
	finding string // empty if the fault is harmless
	inject  func(context.Context, *zonedShop)
}{
	{"agents are locked out", "warning instance_failing", func(ctx context.Context, s *zonedShop) {
		for _, n := range s.followers {
			s.sql(ctx, "postgres", "ALTER ROLE "+n.Name+" NOLOGIN", endSessionsOf(n))
		}
	}},
	{"agents lose their sessions", "", func(ctx context.Context, s *zonedShop) {
		for _, n := range s.followers {
			s.sql(ctx, "postgres", endSessionsOf(n))
		}
	}},
	{"the database restarts", "", func(_ context.Context, s *zonedShop) {
		s.server.Shutdown()
		testkit.NoError(s.t, s.server.Restart())
	}},
	{"nodes crash and return without agents", "warning instance_failing", func(ctx context.Context, s *zonedShop) {
		for _, n := range s.followers {
			n.Kill()
			testkit.NoError(s.t, n.Start(ctx, "ASSENT_ZONE=zone-"+n.Name))
		}
	}},
	{"nodes restart without agents", "warning agent_down", func(ctx context.Context, s *zonedShop) {
		for _, n := range s.followers {
			n.Terminate()
			testkit.NoError(s.t, n.Start(ctx, "ASSENT_ZONE=zone-"+n.Name))
		}
		s.leader.Terminate() // the last node of a rollout must not take the evidence with it
		s.launch(s.leader)
		s.awaitGate(ctx, s.leader)
	}},
	{"a follower disables an operation", "warning operation_disabled", func(ctx context.Context, s *zonedShop) {
		n := s.followers[0]
		n.Terminate()
		s.write(n, "payments.yaml", "operations:\n  debit: {take: account.absent, by: customer}\n")
		s.launch(n)
		testkit.NoError(s.t, n.Ready(ctx))
	}},
	{"a follower loses a privilege", "warning operation_disabled", func(ctx context.Context, s *zonedShop) {
		role := s.followers[0].Name
		s.sql(ctx, "payments", "GRANT pg_read_all_data TO "+role, "GRANT ALL ON ALL TABLES IN SCHEMA public TO "+role,
			"REVOKE UPDATE ON account FROM "+role, "ALTER ROLE "+role+" NOSUPERUSER")
	}},
	{"a follower restarts without access to the marks", "warning local_commits_off", func(ctx context.Context, s *zonedShop) {
		n := s.followers[0]
		n.Terminate()
		s.sql(ctx, "shop", "CREATE ROLE second LOGIN", "GRANT ALL ON SCHEMA public TO second",
			"GRANT ALL ON ALL TABLES IN SCHEMA public TO second")
		s.write(n, "shop.dsn", strings.Replace(s.dsn(n, "shop"), n.Name+"@", "second@", 1))
		s.launch(n)
		testkit.EventuallyContext(ctx, s.t, func() error {
			_, err := n.Get(ctx, "/readyz/agents")
			return err
		})
		if _, err := n.Get(ctx, "/readyz/agents?strict"); err == nil {
			s.t.Error("the node passes the strict gate")
		}
	}},
	{"nodes restart with a wrong DSN", "warning agent_down", func(ctx context.Context, s *zonedShop) {
		for _, n := range s.followers {
			n.Terminate()
			s.write(n, "payments.dsn", s.dsn(n, "absent"))
			s.launch(n)
			testkit.NoError(s.t, n.Ready(ctx))
		}
	}},
	{"a node hangs", "warning node_down", func(ctx context.Context, s *zonedShop) {
		testkit.NoError(s.t, syscall.Kill(s.followers[0].Pid(), syscall.SIGSTOP))
		s.awaitOrders(ctx)
	}},
	{"an operations file is broken", "warning file_unusable", func(_ context.Context, s *zonedShop) {
		s.write(s.followers[0], "payments.yaml", "operations:\n  debit: {take: account.balance, by: customer, mni: 10}\n")
	}},
	{"an operations file is deleted", "warning file_unusable", func(_ context.Context, s *zonedShop) {
		testkit.NoError(s.t, os.Remove(s.file(s.leader, "shop.yaml")))
	}},
	{"a follower's directory is deleted", "critical file_unusable", func(ctx context.Context, s *zonedShop) {
		testkit.EventuallyContext(ctx, s.t, func() error { return os.RemoveAll(s.followers[0].Data) })
	}},
	{"the leader's directory is deleted", "critical file_unusable", func(ctx context.Context, s *zonedShop) {
		testkit.EventuallyContext(ctx, s.t, func() error { return os.RemoveAll(s.leader.Data) })
		_, err := s.AwaitLeader(ctx, 0, s.leader)
		testkit.NoError(s.t, err)
		s.awaitOrders(ctx)
	}},
	{"a lost node is not replaced", "warning voters_missing", func(ctx context.Context, s *zonedShop) {
		s.followers[0].Kill()
		s.run(ctx, "", "cluster", "remove", s.followers[0].Name, "--wait")
	}},
	{"the followers are drained", "", func(ctx context.Context, s *zonedShop) {
		for _, n := range s.followers {
			s.run(ctx, "", "cluster", "drain", n.Name)
		}
	}},
}

func endSessionsOf(n *serveproc.Process) string {
	return "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + n.Name + "'"
}

func TestOKMeansThatTheNextFailoverWorks(t *testing.T) {
	onNewShop := func(name string, test func(context.Context, *zonedShop)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			build(t)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			test(ctx, startZonedShop(ctx, t))
		})
	}
	onNewShop("an ordinary day", ordinaryDay)
	for _, fault := range latentFaults {
		onNewShop(fault.name, func(ctx context.Context, s *zonedShop) {
			fault.inject(ctx, s)
			if fault.finding != "" {
				s.awaitFinding(ctx, fault.finding)
				return
			}
			leader, err := s.AwaitLeader(ctx, 0, nil)
			testkit.NoError(s.t, err)
			leader.Kill()
			s.awaitOrders(ctx)
		})
	}
}

func ordinaryDay(ctx context.Context, s *zonedShop) {
	const changed = "operations:\n  debit: {take: account.balance, by: customer, min: 10}\n"
	s.staysOK(ctx, "a backup", func() { s.run(ctx, "", "backup", "--out", filepath.Join(s.dir, "daily.backup")) })
	s.staysOK(ctx, "a migration", func() { s.sql(ctx, "payments", "ALTER TABLE account ADD note text") })
	s.staysOK(ctx, "an instance that comes and goes", func() {
		extra := &child{log: filepath.Join(s.dir, "extra.log"), env: []string{s.endpoints()}, args: []string{
			"agent", "postgres", "--service", "payments", "--dsn", s.server.DSN("payments"),
			"--operations", s.file(s.leader, "payments.yaml"), "--listen", porttest.Address(s.t),
		}}
		extra.start(s.t, s.binary)
		defer extra.kill()
		awaitText(ctx, s.t, extra.listens(), func() string {
			body, _ := s.leader.Get(ctx, "/v1/services/payments")
			return string(body)
		})
		extra.signal(syscall.SIGTERM)
		<-extra.gone
	})
	s.staysOK(ctx, "maintenance", func() {
		s.run(ctx, "", "cluster", "drain", s.leader.Name)
		_, err := s.AwaitLeader(ctx, 0, s.leader)
		testkit.NoError(s.t, err)
		s.run(ctx, "", "cluster", "undrain", s.leader.Name)
	})
	for _, n := range s.Nodes { // while a node is stopped, a failover would not work, so status may say so
		n.Terminate()
		s.launch(n)
		s.awaitGate(ctx, n)
	}
	s.awaitOK(ctx, s.leader)
	s.staysOK(ctx, "a canary and its rollout", func() {
		s.write(s.followers[0], "payments.yaml", changed)
		s.awaitFinding(ctx, "notice operations_pending")
		s.run(ctx, "differ between the instances", "service", "get", "payments")
		for _, n := range s.Others(s.followers[0]) {
			s.write(n, "payments.yaml", changed)
		}
		s.awaitNoFinding(ctx)
	})
	s.staysOK(ctx, "growth to five voters", func() {
		s.run(ctx, "", "cluster", "replicas", "5")
		s.awaitFinding(ctx, "notice voters_missing")
		for i, name := range []string{"n4", "n5"} {
			n, err := serveproc.New(s.binary, filepath.Join(s.dir, name), "--node", name, "--election-timeout", "2s",
				"--peer", porttest.Address(s.t), "--join", s.members(ctx)[0].Peer)
			testkit.NoError(s.t, err)
			n.Name, s.Nodes = name, append(s.Nodes, n)
			s.configure(ctx, n, "zone-"+s.Nodes[i].Name)
			s.write(n, "payments.yaml", changed)
			s.launch(n)
			s.awaitGate(ctx, n)
		}
		s.awaitNoFinding(ctx)
	})
}

// staysOK places orders and checks the status during an operation, and until a cached status from that time has expired.
func (s *zonedShop) staysOK(ctx context.Context, name string, operation func()) {
	const interval, checksAfterwards = 200 * time.Millisecond, 10
	done := make(chan struct{})
	var checking sync.WaitGroup
	defer checking.Wait()
	defer close(done)
	for _, check := range []func() error{func() error { return statusError(ctx, s.leader) }, func() error { return s.order(ctx) }} {
		checking.Go(func() {
			for left := checksAfterwards; left > 0; time.Sleep(interval) {
				if err := check(); err != nil {
					s.t.Errorf("during %s: %v", name, err)
					return
				}
				select {
				case <-done:
					left--
				default:
				}
			}
		})
	}
	operation()
}
