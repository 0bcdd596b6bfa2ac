package driver

import (
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/fault/failpoint"
)

// failpointEntry triggers the failpoint "stage:KIND" for each record in an entry.
func failpointEntry(stage string, entry []byte) {
	if !failpoint.Enabled() {
		return
	}
	lines, _ := txn.Describe(entry)
	for _, line := range lines {
		kind, _, _ := strings.Cut(line, " ")
		failpoint.Here(stage + ":" + kind)
	}
}

// failpointCall triggers the failpoint "stage:phase".
func failpointCall(stage string, phase shard.Phase) {
	if failpoint.Enabled() {
		failpoint.Here(stage + ":" + phase.String())
	}
}

// failpointApplied triggers the failpoints "after-apply:KIND", but only on a leader. Otherwise, replaying
// the log at startup would consume them before any transaction is in flight.
func failpointApplied(sh *shard.Shard, entry []byte) {
	if failpoint.Enabled() && sh.Leading() {
		failpointEntry("after-apply", entry)
	}
}
