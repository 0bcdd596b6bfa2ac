//go:build servers

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/test/support/jointtest"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

func mySQLForJointCommits(t *testing.T) jointServer {
	server := mysqltest.Start(t, mysqltest.Options{})
	if server.MariaDB {
		t.Fatalf("this test needs MySQL: set %s", mysqltest.InstallationVariable)
	}
	return jointServer{
		kind: "mysql", driver: "mysql", dsn: server.DSN, query: server.Query,
		marks: "assent_v1_decision", listPrepared: "XA RECOVER", join: jointtest.Pod.JoinXA,
	}
}

func TestMySQLJointOperators(t *testing.T) {
	t.Run("rebind and finish", func(t *testing.T) { rebindEndsJointCommits(t, mySQLForJointCommits(t)) })
	t.Run("service delete", func(t *testing.T) { serviceStaysWhileAJointCommitNeedsIt(t, mySQLForJointCommits(t)) })
	t.Run("restore", func(t *testing.T) { restoredClusterRecoversJointCommits(t, mySQLForJointCommits(t)) })
}

// The release recovers no XA branch. An agent deletes a mark only after a complete listing, so no listing that passes through the
// release may be complete. The deciding database has the release's agent throughout.
func TestMySQLJointCommitsBesideTheRelease(t *testing.T) {
	eachRelease(t, (*release).lacksJointXA, func(t *testing.T, r *release) {
		old, current := must(t, r.assent), build(t)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		o := &jointOperator{newJointPair(ctx, t, mySQLForJointCommits(t)), serve(ctx, t, old, filepath.Join(t.TempDir(), "node"))}
		orders, ledger := o.startAgent(t, "orders"), o.startAgent(t, "ledger")
		orders.kill()
		orders.start(t, old)
		pod := jointtest.NewPod(t, o.node.URL)
		o.orders = pod.Join(t, "orders", o.orders.DB)
		probeFails := func(why string) {
			t.Helper()
			pod.Join(t, "ledger", o.ledger.DB) // so its agent runs, and it could decide
			testkit.EventuallyContext(ctx, t, func() error {
				d, check, err := pod.ProbeXA(ctx, "ledger", o.ledger.DB)
				if o.ledger = d; !strings.Contains(fmt.Sprint(check, err), why) {
					return fmt.Errorf("the probe: %+v, %w", check, err)
				}
				return nil
			})
		}
		// An application that has passed an earlier probe may still prepare.
		listingFails := func() {
			t.Helper()
			o.abandon(ctx, t, o.orders, o.ledger)
			var l rest.JointListing
			_, body := testkit.Send(ctx, t, http.MethodPost, o.node.URL+"/v1/joint-branches:list", `{"database":"`+o.ledger.Digest()+`"}`)
			if json.Unmarshal([]byte(body), &l) != nil || l.Complete || !strings.Contains(l.Error, "no instance of its agent supports") {
				t.Fatalf("the listing is %s", body)
			}
		}

		probeFails("UNKNOWN_FIELD")
		listingFails()
		o.node.Kill()
		o.node.Use(current)
		testkit.NoError(t, o.node.Start(ctx))
		pod.JoinXA(t, "ledger", o.ledger.DB)
		o.awaitRecovery(ctx, t)

		ledger.kill()
		ledger.start(t, old)
		probeFails(string(joint.Unsupported))
		listingFails()
		ledger.kill()
		ledger.start(t, current)
		pod.JoinXA(t, "ledger", o.ledger.DB)
		o.awaitRecovery(ctx, t)
	})
}

// A leader of the release would drop the flag, and the agent would never send it again.
func TestMySQLAgentKeepsItsFlagDuringAnUpgrade(t *testing.T) {
	eachRelease(t, (*release).lacksJointXA, func(t *testing.T, r *release) {
		old, current := must(t, r.assent), build(t)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		c := testkit.Value(serveproc.NewPlainCluster(old, t.TempDir(), 3, "--shards", "1"))(t)
		t.Cleanup(c.Close)
		testkit.NoError(t, c.Start(ctx))
		upgraded := c.Others(testkit.Value(c.AwaitLeader(ctx, 0, nil))(t))[0]
		upgraded.Kill()
		upgraded.Use(current)
		testkit.NoError(t, upgraded.Start(ctx))
		testkit.NoError(t, c.Ready(ctx))
		status, body := testkit.Send(ctx, t, http.MethodPut, upgraded.URL+"/v1/services/ledger",
			`{"joint_xa":true,"actions":{"check":{"do":"http://127.0.0.1:1/do"}}}`)
		if !strings.Contains(body, "UPGRADE_PENDING") {
			t.Errorf("the registration: %d %s", status, body)
		}
	})
}

func (r *release) lacksJointXA() bool { return r.commit == "725f5807" }
