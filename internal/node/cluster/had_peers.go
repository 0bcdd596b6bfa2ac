package cluster

import (
	"os"
	"path/filepath"

	"github.com/assent-tx/assent/internal/node/durable"
)

// hadPeersFile is an empty file in the data directory of a node whose cluster has ever had several members. It distinguishes
// a cluster that has shrunk to one node from one that was always a single node. The target number of voters cannot,
// because it is 3 by default in both.
const hadPeersFile = "had-peers"

// RecordHadPeers durably records in a data directory that its cluster has had several members.
func RecordHadPeers(dir string) error {
	return durable.WriteFile(filepath.Join(dir, hadPeersFile), nil)
}

func hadPeers(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, hadPeersFile))
	return err == nil
}

// notePeers records that the cluster has several members, unless that is known.
func (c *Cluster) notePeers(r *running) {
	if r.hadPeers.Swap(true) {
		return
	}
	if err := RecordHadPeers(c.cfg.Dir); err != nil {
		c.log.Warn("cannot record for the next start that the cluster has several nodes", "error", err)
	}
}
