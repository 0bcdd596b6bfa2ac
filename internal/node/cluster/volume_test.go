//go:build integration

package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestCopyStartsOnlyAfterItsOriginalHasStopped(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	original := w.other(w.leader(0))
	w.await("the node has saved its address", func() bool {
		saved, _ := os.ReadFile(filepath.Join(original.dir, cluster.MembersFile))
		return strings.Contains(string(saved), original.peer)
	})
	clone := &machine{t: t, name: original.name, dir: filepath.Join(w.base, "copy"), listen: porttest.Address(t)}
	t.Cleanup(clone.stop)
	copyDirectory := func() {
		original.stop()
		testkit.NoError(t, errors.Join(os.RemoveAll(clone.dir), os.CopyFS(clone.dir, os.DirFS(original.dir))))
	}
	copyDirectory()
	testkit.NoError(t, original.start(1, nil, "")) // its saved address leads to itself

	clone.change = func(cfg *node.Config) { cfg.Cluster.DownAfter, cfg.Log.AcceptOld = time.Minute, true }
	for _, clone.peer = range []string{original.peer, clone.listen} { // the copy may advertise either address
		if err := clone.start(1, nil, ""); !errors.Is(err, cluster.ErrTwin) || !strings.Contains(err.Error(), original.peer) {
			t.Fatalf("the copy at %s: %v", clone.peer, err)
		}
	}
	w.awaitAllReady()

	copyDirectory() // as the error advises for a move
	original.dir, original.peer = clone.dir, clone.listen
	testkit.NoError(t, original.start(1, nil, ""))
	w.await("the node has moved", func() bool { return original.Health().Ready && w.knows(original) })
}

func TestEmptySoleFounderDoesNotStartBesideItsFormerPeers(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1")
	founder := w.members[0]
	for _, name := range []string{"n2", "n3"} {
		testkit.NoError(t, w.add(name).start(0, nil, founder.peer))
	}
	survivor := w.members[1]
	w.await("three voters", func() bool {
		v, err := survivor.Cluster(t.Context())
		return err == nil && len(v.Shards[0].Voters) == 3
	})
	founder.stop()
	volume, alone := founder.dir, []*machine{founder}
	founder.dir = filepath.Join(w.base, "empty")
	founder.change = func(cfg *node.Config) { cfg.Cluster.FormerPeersWait = time.Minute }
	for _, join := range []string{"", porttest.Address(t)} { // nothing responds at that --join
		if err := founder.start(1, alone, join); !errors.Is(err, cluster.ErrNotAMember) || !strings.Contains(err.Error(), "is looking for n1") {
			t.Fatalf("with --join %q: %v", join, err)
		}
	}

	// The error's first advice: mount the volume.
	empty := founder.dir
	founder.dir = volume
	testkit.NoError(t, founder.start(1, alone, ""))
	w.awaitAllReady()
	founder.stop()

	// The second: remove the node, and join with the directory of the failed starts.
	founder.dir = empty
	testkit.NoError(t, removeMember(t, survivor, "n1"))
	testkit.NoError(t, founder.start(1, nil, survivor.peer))
	w.awaitAllReady()

	// The third: stop the old nodes, and start over.
	old := survivor.ClusterID()
	for _, m := range w.members {
		m.stop()
	}
	founder.dir, founder.change = filepath.Join(w.base, "empty again"), nil
	testkit.NoError(t, founder.start(1, alone, ""))
	if founder.ClusterID() == old {
		t.Error("the new cluster has the old id")
	}
}
