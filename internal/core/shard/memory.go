package shard

import (
	"math"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// Each node has one memory budget for all its replicas. A follower must apply whatever is logged, so the leader
// respects the budget of every node that has a replica of its shard:
//
//	all transactions exceed the soft limit   the oldest outcomes move to the history
//	unfinished work exceeds the soft limit   new work is rejected for the services that hold more than a share
//	all transactions exceed the budget       all new work is rejected

// Memory reports the memory of the nodes that have a replica of this shard. Until the first report, there is no limit.
type Memory struct {
	Nodes []NodeMemory
	// Counted is this shard's part of each node's Use. The leader replaces it with the current value.
	Counted txn.MemoryUse
}

func (*Memory) event() {}

// NodeMemory is a node's budget, and what all its replicas need once they have caught up.
type NodeMemory struct {
	Name        string
	BudgetBytes int64
	Use         txn.MemoryUse
	NoHistory   bool // it does not archive what is forgotten
}

// softLimit leaves a quarter of the budget for healthy services, and for what other shards accept between reports.
func (n *NodeMemory) softLimit() int64 { return n.BudgetBytes / 4 * 3 }

func (s *Shard) setMemory(ev *Memory) {
	s.memory = *ev
	if s.leading && s.excessRetained() > 0 {
		s.forget(true)
	}
}

// excessRetained returns how many bytes of outcomes this shard should forget early. All shards of a node give up the
// same fraction of theirs.
func (s *Shard) excessRetained() int64 {
	keep := int64(math.MaxInt64)
	for i := range s.memory.Nodes {
		n := &s.memory.Nodes[i]
		if room := max(n.softLimit()-n.Use.Unfinished(), 0); n.Use.Retained > room {
			fraction := float64(room) / float64(n.Use.Retained)
			keep = min(keep, int64(fraction*float64(s.memory.Counted.Retained)))
		}
	}
	return max(s.st.Memory().Retained-keep, 0)
}

// expendableMs returns the log time up to which ended transactions may be forgotten to free memory.
func (s *Shard) expendableMs() uint64 {
	if s.keysNeedRetention() {
		return s.outdatedMs() // only sagas are retained for longer than this
	}
	nowMs := s.st.LogMsAt(s.now.WallMs)
	return nowMs - min(nowMs, txn.WatermarkLagMs)
}

// keysNeedRetention reports whether forgetting early could let an idempotency key run twice, because a replica
// knows keys only for as long as it retains their transactions.
func (s *Shard) keysNeedRetention() bool {
	for i := range s.memory.Nodes {
		if s.memory.Nodes[i].NoHistory {
			return s.st.KeysUsed()
		}
	}
	return false
}

// memoryFull returns an error if a node has no memory for a BEGIN, OPEN or ENLIST command. The command's own size
// does not count, so that none is too large ever to be accepted.
func (s *Shard) memoryFull(command []byte) *reason.Error {
	own := s.st.Memory()
	counted := s.memory.Counted
	own.Open += s.proposedMemory()
	for i := range s.memory.Nodes {
		n := &s.memory.Nodes[i]
		unfinished := n.Use.Unfinished() - counted.Unfinished() + own.Unfinished()
		retained := n.Use.Retained - counted.Retained + own.Retained
		if s.st.Level() < txn.LevelTags { // sagas cannot be forgotten early, and must not stop a cluster during its upgrade
			retained = 0
		}
		if unfinished >= n.softLimit() {
			if err := s.exceedsMemoryShare(command, n, n.BudgetBytes-unfinished); err != nil {
				return err
			}
		}
		if unfinished+retained < n.BudgetBytes {
			continue
		}
		err := flow.Memory.Reject(n.Name, n.BudgetBytes)
		if s.keysNeedRetention() {
			err.Hint = "enable --history on every node, so that idempotency keys can move to disk, or give the node more memory"
		}
		return err
	}
	return nil
}

// exceedsMemoryShare returns an error if a command has work for a service that holds more than its share. In all
// shards together, that is half as much as is still free, so each service that fails leaves room for the others.
func (s *Shard) exceedsMemoryShare(command []byte, n *NodeMemory, freeBytes int64) *reason.Error {
	memory := flow.Pool{Free: freeBytes / 2 / int64(s.cfg.Shards)}
	services := append(txn.CommandServices(command), txn.CommandUndoServices(command)...)
	for _, m := range txn.CommandMail(command) {
		services = append(services, m.Service)
	}
	for _, service := range services {
		if held := s.st.MemoryAt(service); !memory.Allows(held) {
			return flow.MemoryShare.RejectFor(flow.User{Service: service}, n.Name, service, held, s.cfg.Shard)
		}
	}
	return nil
}

// proposedMemory estimates the work that is accepted, but not yet applied.
func (s *Shard) proposedMemory() int64 {
	return txn.ProposedMemory(s.proposals.bytes+s.proposals.bytesInFlight(), len(s.unrecorded))
}
