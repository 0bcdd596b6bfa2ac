package records

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// registry returns a record about a service.
func (g *Generator) registry() []byte {
	name := pick(g, Services...)
	v := g.staleService(name)
	if g.shard > 0 || g.shards > 1 && g.chance(10) {
		return pick(g, txn.AppendFence(nil, name, v.Generation, v.Version), txn.AppendDrainHere(nil, name, v.Generation))
	}
	switch g.intN(14) {
	case 0:
		return g.audited(txn.AuditDelete, name, txn.AppendDrainService(nil, name))
	case 1:
		return txn.AppendRemoveService(nil, name)
	case 2:
		return txn.AppendRemoveInstance(nil, name, pick(g, "", "i1", "i2"))
	case 3:
		return txn.AppendSettleVersion(nil, name, v.Generation, v.Version)
	case 4:
		return txn.AppendAcceptBroker(nil, name, pick(g, "b1", "b2"))
	case 5:
		c := &txn.Compared{Service: name, Generation: v.Generation, Run: pick(g, txn.NoRun, "r1"), Aborted: g.chance(40)}
		c.Lost, c.Found = []txnid.ID{g.anyTxn().ID}, rarely(g, []txnid.ID{g.anyTxn().ID})
		c.Unknown = c.Aborted && g.chance(50)
		return txn.AppendCompared(nil, c)
	case 6:
		return txn.AppendResolveLost(nil, name, uint64(g.intN(3)))
	}
	return g.audited(txn.AuditRegister, name, txn.AppendPutService(nil, g.registration(name)))
}

// registration sets each optional field rarely, because the newest field that is set determines the kind of the record.
func (g *Generator) registration(name string) *txn.Service {
	instance := pick(g, "", "", "", "i1", "i2")
	url := "http://" + name + instance
	v := &txn.Service{
		CallsPerSecond: pick(g, 0, 0.5, 20), RateChange: rarely(g, pick(g, txn.SetRate, txn.SetOnlyRate)),
		Name: name, Instance: instance, CommitURL: url, Resources: []string{"r"}, Isolated: g.chance(15),
		ExecuteURL: rarely(g, url), InDoubtURL: rarely(g, url), VoteURL: rarely(g, url),
		Partitions: rarely[uint32](g, 2), Identity: rarely(g, pick(g, "d1", "d2")), Broker: rarely(g, pick(g, "b1", "b2")),
		Actions: rarely(g, []txn.ServiceAction{{
			Name: "charge", DoURL: url, UndoURL: url, DoneBodies: rarely(g, []string{`{"ok":true}`}),
			Descriptors: rarely(g, "types"), UndoRequest: pick(g, "", "{}"),
		}}),
		Operations: rarely(g, []byte(pick(g, "v1", "v2"))), Zone: rarely(g, "z"), OwnWatermark: g.chance(5), RequireOutcome: g.chance(5),
	}
	// The entry's index selects these fields, which is as good as a draw.
	index := g.State.Applied()
	if index%2 == 0 {
		v.PrepareURL = url
	}
	if len(v.Actions) > 0 && index%3 == 1 && g.State.Level() >= txn.LevelRuns {
		v.Actions[0].OrderBy, v.Actions[0].RunURL = "rule", url
	}
	v.JointCommits = index%7 < 4 && g.State.Level() >= txn.LevelJointCommits
	v.JointXA = index%7 < 2 && g.State.Level() >= txn.LevelJointXA
	if index%5 == 0 {
		v.Capabilities = txn.OnePhase
	}
	v.KeepsPartitions = index%3 == 0 && g.State.Level() >= txn.LevelFirstOperation
	if index%7 < 3 && g.State.Level() >= txn.LevelPartitionDepth {
		v.PartitionDepth = uint32(index % 7)
	}
	return v
}

// membership returns a record about the members or about the shard itself.
func (g *Generator) membership() []byte {
	member := func() string { return pick(g, "n1", "n2", "n3", "n4", "") }
	switch what := g.intN(9); {
	case what == 0 && len(g.hashes) > 0:
		return pick(g, g.hashes...)
	case what <= 1:
		return txn.AppendVerify(nil)
	case what == 2:
		return txn.AppendAudit(nil, &txn.Audit{Action: txn.AuditTransfer, Subject: "shard", Detail: member()})
	case what == 3 || g.shard > 0:
		rejectedGrow := txn.AppendGrow(nil, txn.Grow{Shards: 2}) // world.grow writes the GROW that takes effect
		if g.State.Level() >= txn.LevelKeyPromise && g.intN(4) == 0 {
			loss := txn.Loss{Initial: g.chance(50), Missing: []txn.Numbers{{First: uint64(g.intN(5)), Last: uint64(g.intN(20))}}}
			return pick(g, txn.AppendKeyPeriod(nil, uint64(g.intN(3))*60_000), txn.AppendAcceptLoss(nil, loss))
		}
		return pick(g, g.boot(), lead(), txn.AppendLevel(nil, g.State.Level()), txn.AppendEndPause(nil), rejectedGrow)
	case what == 4:
		return txn.AppendRemoveMember(nil, member())
	case what == 5:
		c := txn.Place{Shard: g.uint32N(int(g.shards) + 1)}
		for range g.intN(4) {
			c.Voters = append(c.Voters, member())
		}
		return txn.AppendPlace(nil, c)
	case what == 6:
		return g.audited(txn.AuditReplicas, "", txn.AppendReplicas(nil, g.uint32N(txn.MaxVoters+2)))
	}
	level := pick(g, txn.Level, g.uint32N(txn.Level+2))
	return txn.AppendPutMember(nil, &txn.Member{ID: member(), Name: "n", Level: level, Draining: g.chance(50), Zone: rarely(g, "z")})
}
