//go:build integration

package cluster_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/cluster"
)

// An address that a flag set explicitly is remembered across restarts with different values of
// --peer.
func TestExplicitPeerAddressSurvivesRestarts(t *testing.T) {
	type start struct{ named, listen, derived, want string } // named is --advertise-peer, or the --cluster entry if it starts with "="
	for what, starts := range map[string][]start{
		"never named": {
			{"", "10.0.0.1:7072", "10.0.0.1:7072", "10.0.0.1:7072"},
			{"", "10.0.0.2:7073", "10.0.0.2:7073", "10.0.0.2:7073"},
		},
		"named once": {
			{"n1.test:7072", ":7072", "c0ffee:7072", "n1.test:7072"},
			{"", ":7072", "facade:7072", "n1.test:7072"},
			{"", ":7072", "c0ffee:7072", "n1.test:7072"},
			{"n9.test:7072", ":7072", "c0ffee:7072", "n9.test:7072"},
			{"", ":7072", "c0ffee:7072", "n9.test:7072"},
		},
		"a name moves with its machine": {
			{"n1.test:7072", "10.0.0.1:7072", "10.0.0.1:7072", "n1.test:7072"},
			{"", "10.0.0.2:7072", "10.0.0.2:7072", "n1.test:7072"},
			{"", "10.0.0.2:8072", "10.0.0.2:8072", "n1.test:8072"},
			{"", "10.0.0.2:8072", "10.0.0.2:8072", "n1.test:8072"},
			{"", "n2.test:8072", "10.0.0.2:8072", "10.0.0.2:8072"},
		},
		"an IP address does not move with its machine": {
			{"127.0.0.1:7272", "127.0.0.1:7272", "127.0.0.1:7272", "127.0.0.1:7272"},
			{"", "127.0.0.1:7273", "127.0.0.1:7273", "127.0.0.1:7273"},
			{"", "127.0.0.2:7273", "127.0.0.2:7273", "127.0.0.2:7273"},
		},
		"behind another port": {
			{"n1.test:17072", ":7072", "c0ffee:7072", "n1.test:17072"},
			{"", ":7072", "c0ffee:7072", "n1.test:17072"},
		},
		"--cluster is unchanged": {
			{"=10.0.0.1:7072", "10.0.0.1:7072", "10.0.0.1:7072", "10.0.0.1:7072"},
			{"=10.0.0.1:7072", "10.0.0.2:7073", "10.0.0.2:7073", "10.0.0.2:7073"},
			{"=10.0.0.1:7072", "10.0.0.2:7073", "10.0.0.2:7073", "10.0.0.2:7073"},
			{"=10.0.0.3:7072", "10.0.0.2:7073", "10.0.0.2:7073", "10.0.0.3:7072"},
			{"", "10.0.0.2:7073", "10.0.0.2:7073", "10.0.0.3:7072"},
		},
		"--cluster is unchanged and has the node's external address": {
			{"=192.0.2.1:17072", "10.0.0.1:7072", "10.0.0.1:7072", "192.0.2.1:17072"},
			{"=192.0.2.1:17072", "10.0.0.2:7072", "10.0.0.2:7072", "192.0.2.1:17072"},
		},
	} {
		dir := t.TempDir()
		for i, s := range starts {
			named, founder, _ := strings.Cut(s.named, "=")
			got, err := cluster.PeerAddress(dir, "n1@1", named, founder, s.listen, s.derived)
			if err != nil || got != s.want {
				t.Errorf("%s, start %d: %s, %v; want %s", what, i, got, err, s.want)
			}
		}
	}
}

// An earlier version's data directory contains only the member table.
func TestPeerAddressIsDerivedFromAnOlderDataDirectory(t *testing.T) {
	table, err := json.Marshal([]*txn.Member{{ID: "n1@1", Name: "n1", Peer: "n1.test:7072"}, {ID: "n2@2", Name: "n2", Peer: "10.0.0.2:7072"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ member, listen, derived, want string }{
		{"n1@1", "10.0.0.1:7072", "10.0.0.1:7072", "n1.test:7072"},
		{"n1@1", ":7072", "c0ffee:7072", "c0ffee:7072"}, // the name may be that of a container that is gone
		{"n2@2", "10.0.0.3:7072", "10.0.0.3:7072", "10.0.0.3:7072"},
		{"n3@3", "10.0.0.3:7072", "10.0.0.3:7072", "10.0.0.3:7072"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, cluster.MembersFile), table, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := cluster.PeerAddress(dir, c.member, "", "", c.listen, c.derived); err != nil || got != c.want {
			t.Errorf("%+v: PeerAddress = %s, %v", c, got, err)
		}
	}
}

// An earlier version did not record the value of --cluster, so the flag may be stale.
func TestStaleClusterFlagIsIgnoredAfterAnUpgrade(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "announced.json"), []byte(`{"listen":"10.0.0.1:7072","peer":"10.0.0.1:7072"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := cluster.PeerAddress(dir, "n1@1", "", "10.0.0.1:7072", "10.0.0.2:7072", "10.0.0.2:7072"); err != nil || got != "10.0.0.2:7072" {
		t.Error(got, err)
	}
}
