package findings

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A remedy must not name a command that the cluster would reject in its current state.

// leaderlessCommands are the prefixes of the commands that work while a shard has no leader.
var leaderlessCommands = []string{"assent cluster status", "assent backup --data", "assent secure", "assent service key", "chmod"}

// deferUntilLed removes the commands that need a leader from the findings, if a shard has none.
func (s *Snapshot) deferUntilLed(all []Finding) {
	if !slices.ContainsFunc(s.Cluster.Shards, leaderless) {
		return
	}
	for i := range all {
		if all[i].Kind == FileUnusable && s.quorumGone() { // then a backup needs no leader
			continue
		}
		for j, r := range all[i].Remedies {
			if r.Command != "" && !slices.ContainsFunc(leaderlessCommands, func(prefix string) bool {
				return strings.HasPrefix(r.Command, prefix)
			}) {
				all[i].Remedies[j] = Remedy{Case: r.Case, Advice: r.Advice + " This has to wait until every shard has a leader."}
			}
		}
	}
}

// nodeArgument returns how a command must refer to a member: by its name, or by its id if a replacement node has
// the same name.
func (s *Snapshot) nodeArgument(id, name string) string {
	if slices.ContainsFunc(s.Cluster.Members, func(o wire.Member) bool { return o.Name == name && o.ID != id }) {
		return id
	}
	return name
}
