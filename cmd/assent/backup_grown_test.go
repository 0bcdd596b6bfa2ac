//go:build integration

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/nodetest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// outgrownNodes returns nodes that have applied a GROW to three shards, each of which has one open transaction.
func outgrownNodes(t *testing.T, base string, names ...string) (nodes []*node.Node) {
	t.Helper()
	founders := map[string]string{}
	for _, name := range names {
		founders[name] = porttest.Address(t)
	}
	var opening sync.WaitGroup
	for _, name := range names {
		n := nodetest.New(t, node.Config{Name: name, Data: filepath.Join(base, name), Peer: founders[name], Founders: founders})
		nodes = append(nodes, n)
		opening.Go(func() {
			if err := n.Open(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	opening.Wait()
	for home := range uint32(3) {
		begin := wire.BeginRequest{ID: driver.NewID().WithHome(home, 3).String(), Timeout: time.Hour, IdleTimeout: time.Hour}
		testkit.Eventually(t, func() error { _, err := nodes[0].Begin(t.Context(), begin); return err })
	}
	testkit.Await(t, "all nodes apply GROW", func() bool {
		for _, n := range nodes { // only the leader succeeds
			_, version := n.Driver.Members()
			_ = n.Driver.Grow(t.Context(), txn.Grow{Shards: 3, Voters: n.Log.Voters(0), MembersVersion: version, MaxCopyBytes: 1 << 20})
		}
		return !slices.ContainsFunc(nodes, func(n *node.Node) bool { return n.Driver.LoggedShards() == 1 })
	})
	for _, n := range nodes {
		<-n.Driver.Outgrown()
	}
	return nodes
}

func TestSalvageAcrossAGrowth(t *testing.T) {
	base := t.TempDir()
	nodes := append(outgrownNodes(t, base, "converted", "announced", "unaware"), outgrownNodes(t, base, "alone")...)
	testkit.NoError(t, nodes[0].StoreGrowth(t.Context()))
	testkit.NoError(t, nodes[1].Log.BeginGrowth(3, nil))
	for _, n := range nodes {
		testkit.NoError(t, n.Close())
	}
	salvage := func(names ...string) (file string, code int, problem string) {
		file = filepath.Join(t.TempDir(), "backup")
		args := []string{"backup", "--out", file}
		for _, name := range names {
			args = append(args, "--data", filepath.Join(base, name))
		}
		code, _, problem = assent(t, "", args...)
		return file, code, problem
	}
	for _, c := range []struct {
		survivors []string
		open      []int // by shard
	}{
		{[]string{"unaware"}, []int{3}}, // nothing proves that GROW was committed
		{[]string{"alone"}, []int{1, 1, 1}},
		{[]string{"announced"}, []int{1, 1, 1}},
		{[]string{"converted"}, []int{1, 1, 1}},
		{[]string{"unaware", "announced"}, []int{1, 1, 1}},
		{[]string{"unaware", "converted"}, []int{1, 1, 1}},
		{[]string{"converted", "announced", "unaware"}, []int{1, 1, 1}},
	} {
		file, code, problem := salvage(c.survivors...)
		if code != exitOK {
			t.Fatalf("salvage of %v: %s", c.survivors, problem)
		}
		_, shards, err := readBackup(bytes.NewReader(testkit.Value(os.ReadFile(file))(t)), nil)
		if err != nil || !slices.EqualFunc(shards, c.open, func(s shardBackup, open int) bool { return s.Open == open }) {
			t.Errorf("salvage of %v = %+v, %v; want %v open transactions", c.survivors, shards, err, c.open)
		}
		dir := t.TempDir()
		if code, _, problem := assent(t, "", "restore", "--from", file, "--data", dir, "--node", "n1"); code != exitOK {
			t.Fatalf("restore of %v: %s", c.survivors, problem)
		}
		nodetest.New(t, node.Config{Data: dir, Shards: 1}) // the old flag still fits
	}

	testkit.NoError(t, cluster.RecordSetAside(filepath.Join(base, "announced"), 0))
	if _, code, _ := salvage("announced"); code == exitOK {
		t.Error("the seeds of a diverged replica were salvaged")
	}
}
