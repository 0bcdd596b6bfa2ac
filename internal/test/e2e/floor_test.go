//go:build deep

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

func (r *release) isBelowFloor() bool { return r.level < txn.Floor }

// isJustBelowFloor selects the newest release from which no rolling upgrade works.
func (r *release) isJustBelowFloor() bool {
	return r.isBelowFloor() && !releases[slices.Index(releases, r)+1].isBelowFloor()
}

// TestVersionsBelowTheFloor first tries a rolling upgrade from a release that is too old. The new node must say what to
// do, leave the shards to the old nodes, and remain able to roll back. The data must open once all nodes are stopped.
func TestVersionsBelowTheFloor(t *testing.T) {
	eachRelease(t, (*release).isJustBelowFloor, upgradeBelowFloor)
}

func upgradeBelowFloor(t *testing.T, r *release) {
	const shards, advice = 2, "stop all nodes"
	old := must(t, r.assent)
	o := newOperator(t)
	ctx := o.ctx
	c, err := serveproc.NewPlainCluster(old, t.TempDir(), 3, "--shards", fmt.Sprint(shards), "--log-level", "debug")
	testkit.NoError(t, err)
	t.Cleanup(c.Close)
	testkit.NoError(t, c.Start(ctx))
	first, second, last := c.Nodes[0], c.Nodes[1], c.Nodes[2]

	var commits sync.Map // the bodies of the calls
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/commit" {
			body, _ := io.ReadAll(r.Body) // the test fails below if the id is missing
			commits.Store(string(body), true)
		}
		_, _ = io.WriteString(w, map[string]string{
			"/prepare": `{"vote":"yes"}`, "/commit": `{"outcome":"committed"}`, "/rollback": `{"outcome":"rolled_back"}`,
		}[r.URL.Path])
	}))
	t.Cleanup(service.Close)
	succeed := func(n *serveproc.Process, path, body string) string {
		t.Helper()
		status, response := definiteResponse(ctx, t, http.MethodPost, n.URL+path, body)
		if status != http.StatusOK {
			t.Fatalf("%s at %s: status %d, %s", path, n.Name, status, response)
		}
		return response
	}
	submission := func(shard uint32) string {
		return fmt.Sprintf(`{"id":%q,"timeout":"1m","operations":[{"service":"gate","payload":{},"locks":[{"key":"other"}]}]}`,
			driver.NewID().WithHome(shard, shards))
	}
	serves := func(n *serveproc.Process) {
		t.Helper()
		for shard := range uint32(shards) {
			body, status, response := submission(shard), 0, ""
			testkit.EventuallyContext(ctx, t, func() error { // a new node that has won an election refuses until it has yielded
				if status, response = testkit.Send(ctx, t, http.MethodPost, n.URL+"/v1/transactions", body); status >= http.StatusInternalServerError {
					return fmt.Errorf("shard %d through %s: status %d, %s", shard, n.Name, status, response)
				}
				return nil
			})
			if status != http.StatusOK || !strings.Contains(response, `"commit`) {
				t.Fatalf("shard %d does not commit through %s: %s", shard, n.Name, response)
			}
		}
	}
	putService(ctx, t, second, "gate", service.URL)
	open := driver.NewID().String()
	succeed(second, "/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"timeout":"10m","idle_timeout":"10m"}`, open))
	succeed(second, "/v1/transactions/"+open+"/operations", `{"step":1,"operations":[{"service":"gate","payload":{},"locks":[{"key":"row"}]}]}`)

	first.Kill()
	first.Use(o.binary)
	testkit.NoError(t, first.Launch())
	testkit.EventuallyContext(ctx, t, func() error {
		if _, err := first.Get(ctx, "/readyz"); err == nil || !strings.Contains(err.Error(), advice) {
			return fmt.Errorf("the new node's readiness: %w", err)
		}
		return nil
	})
	testkit.EventuallyContext(ctx, t, func() error {
		if status, response := testkit.Send(ctx, t, http.MethodPost, first.URL+"/v1/transactions", submission(0)); !strings.Contains(response, advice) {
			return fmt.Errorf("a submission through the new node: status %d, %s", status, response)
		}
		return nil
	})
	testkit.Await(t, "the new node logs the advice", func() bool { return strings.Contains(first.LogText(), advice) })
	serves(second)
	if r.isJustBelowFloor() { // the oldest releases cannot replicate to this version
		o.await("status --url "+first.URL, 1, advice)
		for shard := range shards { // as if the new node had won an election
			before := strings.Count(first.LogText(), "election won")
			testkit.EventuallyContext(ctx, t, func() error {
				_, response := testkit.Send(ctx, t, http.MethodPost, fmt.Sprintf("%s/v1/cluster/shards/%d:transfer", second.URL, shard), `{"to":"n1"}`)
				if strings.Count(first.LogText(), "election won") == before {
					return fmt.Errorf("Raft has not elected the new node: %s", response)
				}
				return nil
			})
			serves(second)
		}
		for _, name := range []string{"n4", "n5"} {
			o.run(fmt.Sprintf("serve --data %s --node %s --http 127.0.0.1:0 --grpc= --peer %s --join %s",
				t.TempDir(), name, porttest.Address(t), peerOf(t, second)), 1, advice, "assent cluster remove "+name)
		}
		// n5 stays a learner of shard 0. So n1 and n2 are a quorum, but not a majority of the members.
		o.await("cluster remove n4 --url "+second.URL, 0)
	}

	first.Kill()
	first.Use(old)
	testkit.NoError(t, first.Start(ctx))
	serves(first)

	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, n := range c.Others(last) {
		n.Use(o.binary)
		testkit.NoError(t, n.Launch())
	}
	testkit.NoError(t, first.Ready(ctx))
	testkit.NoError(t, second.Ready(ctx))
	serves(first)
	succeed(first, "/v1/transactions/"+open+"/commit", `{"wait":"completed"}`)
	delivered := false
	commits.Range(func(call, _ any) bool {
		delivered = strings.Contains(call.(string), open)
		return !delivered
	})
	if !delivered {
		t.Errorf("the service got no commit of %s, which the release had left open", open)
	}

	if r.isJustBelowFloor() {
		testkit.NoError(t, last.Launch()) // a node that the operator has forgotten
		testkit.Await(t, "the old node exits", last.Died)
		if !refusal.MatchString(last.LogText()) {
			t.Errorf("the old node does not say why it has exited:\n%s", last.LogText())
		}
		o.await("cluster remove "+last.Name+" --url "+first.URL, 0)
		serves(first)
		return
	}
	last.Use(o.binary)
	testkit.NoError(t, last.Start(ctx))
	serves(last)
}

// peerOf returns the address of a node's peer port.
func peerOf(t *testing.T, n *serveproc.Process) string {
	var cluster rest.Cluster
	testkit.NoError(t, json.Unmarshal([]byte(testkit.Get(t, n.URL+"/v1/cluster")), &cluster))
	for _, member := range cluster.Nodes {
		if member.Name == n.Name {
			return member.Peer
		}
	}
	t.Fatalf("%s is not a member: %+v", n.Name, cluster)
	return ""
}
