package findings

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func leaderless(s wire.ShardReplicas) bool { return s.Leader == "" }

func showClusterRemedy(when, advice string) Remedy {
	return Remedy{Case: when, Advice: advice, Command: "assent cluster status", Action: ShowCluster}
}

func (s *Snapshot) vitalsOf(member string) wire.Vitals {
	if i := slices.IndexFunc(s.Vitals, func(v wire.Vitals) bool { return v.Member == member }); i >= 0 {
		return s.Vitals[i]
	}
	return wire.Vitals{}
}

// clusterFindings returns the findings about leaders and members. A down node that votes in a leaderless shard is
// reported as part of the NoLeader finding instead of separately.
func (s *Snapshot) clusterFindings() (all []Finding) {
	var missing []string
	for _, m := range s.Cluster.Members {
		needed := m.State == wire.MemberDown && slices.ContainsFunc(s.Cluster.Shards, func(r wire.ShardReplicas) bool {
			return leaderless(r) && slices.Contains(r.Voters, m.ID)
		})
		if needed {
			missing = append(missing, m.Name)
		}
		switch {
		case s.vitalsOf(m.ID).Diverged:
			all = append(all, s.diverged(&m))
		case s.vitalsOf(m.ID).DirectoryGone:
			all = append(all, s.directoryGone(&m))
		case m.State == wire.MemberDown && !needed:
			all = append(all, s.nodeDown(&m))
		default:
			all = append(all, s.voterLagging(&m)...)
		}
	}
	switch {
	case s.quorumGone(): // the remedies of NoLeader would stop the nodes that hold the last copies
	case len(s.shardsSetAside()) > 0: // no election can help, and NodeDiverged has the remedy
	case slices.ContainsFunc(s.Cluster.Shards, leaderless):
		all = append(all, s.noLeader(missing))
	case len(s.Missing) > 0 && !s.onlyIsolatedNodesMissing():
		all = append(all, s.incomplete())
	}
	return slices.Concat(all, s.replicasDisagree(), s.votersMissing(), s.removalsWaiting(), s.unprotected())
}

func (s *Snapshot) noLeader(down []string) Finding {
	var shards []string
	for _, r := range s.Cluster.Shards {
		if leaderless(r) {
			shards = append(shards, strconv.Itoa(int(r.Shard)))
		}
	}
	n := len(shards)
	f := Finding{
		Kind: NoLeader, Severity: Critical,
		Cause: fmt.Sprintf("%s %s %s no leader", plural(n, "Shard", "Shards"), joinNames(shards), plural(n, "has", "have")),
		Affected: []Affected{
			{Text: "Transactions on a leaderless shard cannot begin or end, and their keys stay locked."},
			{Text: "Services, waits and hazards cannot be read, so there may be other problems."},
		},
		NotAffected: "No decision is lost as long as the nodes keep their data.",
		Outlook:     "A leader is usually elected within seconds once a quorum of voters can reach each other.",
	}
	if n := len(down); n > 0 {
		f.Cause += ": " + joinNames(down) + plural(n, " is down", " are down")
	}
	f.Remedies = []Remedy{
		showClusterRemedy("Nodes are down", "Start them with their data directories."),
		{
			Case:   "They are running",
			Advice: "Check the network between them. " + s.Cluster.Node + " may be the one that is cut off, so query another node too.",
		},
	}
	if slices.ContainsFunc(s.Cluster.Shards, s.mayLackQuorum) {
		f.Remedies = append(f.Remedies, Remedy{
			Case:    "A majority is permanently gone",
			Advice:  "Stop the other nodes, salvage a backup from their data, and restore it. If they lack a shard, restore an ordinary backup.",
			Command: "assent backup --data DIR --out FILE",
		})
	} else {
		f.Remedies = append(f.Remedies, Remedy{
			Case:   "Their disks are slow",
			Advice: "An election waits for several writes, and can take a minute. Keep the nodes running, and move other work off their disks.",
		})
	}
	return f
}

// mayLackQuorum reports whether a shard has no leader, and no majority of voters that are known to be running.
func (s *Snapshot) mayLackQuorum(r wire.ShardReplicas) bool {
	running := 0
	for _, voter := range r.Voters {
		if v := s.vitalsOf(voter); isRunning(&v) {
			running++
		}
	}
	return leaderless(r) && running <= len(r.Voters)/2
}

// isRunning reports whether a node has responded, and its replicas are intact.
func isRunning(v *wire.Vitals) bool { return v.Responded && !v.DirectoryGone && !v.Diverged }

func (s *Snapshot) nodeDown(m *wire.Member) Finding {
	target := s.nodeArgument(m.ID, m.Name)
	f := Finding{
		Kind: NodeDown, Severity: Warning, Subject: target, Cause: "Node " + target + " is down", Since: s.vitalsOf(m.ID).Heard,
		NotAffected: "No decision is lost.", Outlook: "It catches up automatically when it returns.",
		Remedies: []Remedy{
			showClusterRemedy("It is down", "Start it. If it is running, check its network connection."),
			removeNodeRemedy(m, "It is permanently gone", "Add a new node, then remove "+target+"."),
		},
	}
	if m.Leaving {
		f.Outlook = "It is being removed, which clears this."
		f.Remedies = []Remedy{showClusterRemedy("It stays listed", "Check that the other nodes are up, and can take its replicas.")}
	}
	if m.RemovalObstacle != "" {
		f.Outlook = "Its removal would clear this, but waits because " + m.RemovalObstacle + "."
	}
	if !f.Since.IsZero() {
		f.Cause = "Node " + target + " has been down for " + s.age(f.Since)
	}
	shards, atQuorumLimit := 0, false
	for _, r := range s.Cluster.Shards {
		if !slices.Contains(r.Voters, m.ID) {
			continue
		}
		up := 0
		for _, o := range s.Cluster.Members {
			if o.State != wire.MemberDown && slices.Contains(r.Voters, o.ID) {
				up++
			}
		}
		shards, atQuorumLimit = shards+1, atQuorumLimit || up-1 <= len(r.Voters)/2
	}
	// A node that joins is a member before it responds, and its first response may arrive while the snapshot is taken.
	if shards == 0 && (f.Since.IsZero() || s.At.Sub(f.Since) < restartGrace) {
		f.Severity = Notice
	}
	if shards > 0 {
		f.Affected = []Affected{{Text: count(shards, "shard") + plural(shards, " is", " are") + " missing a replica."}}
	}
	if atQuorumLimit {
		f.Affected = append(f.Affected, Affected{Text: "If one more node stops, transactions may stop too."})
	}
	return f
}

func (s *Snapshot) incomplete() Finding {
	f := Finding{
		Kind: Incomplete, Severity: Warning, Cause: "Some checks could not be completed",
		Affected: []Affected{{Text: "The data on " + joinNames(s.Missing) + " is incomplete, so there may be other problems."}},
		Outlook:  "This is temporary if a node is starting or busy, or an upgrade is in progress.",
		Remedies: []Remedy{showClusterRemedy("It persists", "Query another node, and check the nodes' logs.")},
	}
	if slices.ContainsFunc(s.Cluster.Members, func(m wire.Member) bool { return m.Level > 0 && m.Level < txn.Floor }) {
		f.Remedies = slices.Insert(f.Remedies, 0, Remedy{
			Case:   "Other nodes run a release that is too old for a rolling upgrade",
			Advice: "Roll this node back, or stop all nodes and then start them with this version.",
		})
	}
	if slices.Contains(s.Missing, "cluster") {
		f.Severity, f.Cause = Critical, "This node has not started yet"
	}
	return f
}

func (s *Snapshot) unprotected() []Finding {
	var open []string
	for _, m := range s.Cluster.Members {
		if m.Protection == wire.ProtectionNone || m.Protection == wire.ProtectionUpgrading {
			open = append(open, m.Name)
		}
	}
	if len(open) == 0 {
		return nil
	}
	return []Finding{{
		Kind: Unprotected, Severity: Warning,
		Cause: joinNames(open) + " can be reached without TLS or without authentication", Outlook: needsOperator,
		Affected: []Affected{{Text: "Others on the network may be able to read and end transactions."}},
		Remedies: []Remedy{
			{Case: "It was never protected", Advice: "Set up certificates and authentication.", Command: "assent secure init --help"},
			{Case: "Protection is being rolled out", Advice: "Once all clients authenticate, restart the nodes without --accept-plain."},
		},
	}}
}
