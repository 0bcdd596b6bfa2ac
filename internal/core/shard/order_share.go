package shard

import (
	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// The messages behind a blocked one collect until an operator acts. They must not take the room of the service's other order
// keys, so the fair-share rule applies to each key, for the outbox and for memory. There are two exemptions:
//
//   - A key that holds less than an eighth of a limit is not the reason why the limit is near.
//   - While the service is down, no other key could use the room any better.

// exceedsOrderKeyShare returns an error if a command has a message whose order key already holds its share. services has the
// services of the command's messages.
func (s *Shard) exceedsOrderKeyShare(command []byte, services []txn.OutboxUse) *reason.Error {
	memory, node := s.scarcestMemory()
	scarce := node != ""
	for _, m := range services {
		actions, bytes := s.outboxPools(m.Service)
		scarce = scarce || actions.Scarce() || bytes.Scarce()
	}
	if !scarce {
		return nil // avoid decoding the command again
	}
	exceeds := func(p flow.Pool, held int64) bool { return held >= p.Reserve && !p.Allows(held) }
	for _, k := range s.st.OrderKeyUses(command) {
		if s.takesNoMessages(k.Service) {
			continue
		}
		user := flow.User{Service: k.Service}
		switch actions, bytes := s.outboxPools(k.Service); {
		case exceeds(actions, int64(k.Actions)), exceeds(bytes, int64(k.Bytes)):
			return flow.OrderKeyOutbox.RejectFor(user, k.Service, k.Key, k.Actions, k.Bytes)
		case node != "" && exceeds(memory, k.Memory):
			return flow.OrderKeyMemory.RejectFor(user, node, k.Key, k.Service, k.Memory)
		}
	}
	return nil
}

// takesNoMessages reports whether a service is down for every order key. It must not rest on failures that one message can
// cause: once that message's key has filled the outbox, no other message is accepted that could disprove the outage.
func (s *Shard) takesNoMessages(service string) bool {
	p := s.participants.byService[service]
	_, oldest := s.outbox.Failing(service)
	// As an outage begins, the last successes overlap with the first failures.
	return p != nil && p.messagesUnreachable && p.health.Failing() && p.health.RespondedUs < oldest.FailingUs+unreachableAfterUs
}

func (s *Shard) outboxPools(service string) (actions, bytes flow.Pool) {
	usedActions, usedBytes := s.st.OutboxSize(service)
	return flow.NewPool(int64(s.cfg.MaxOutboxActions), int64(s.cfg.MaxOutboxActions-usedActions)),
		flow.NewPool(int64(s.cfg.MaxOutboxBytes), int64(s.cfg.MaxOutboxBytes-usedBytes))
}

// scarcestMemory returns this shard's part of the memory below the soft limit, at the node that has the least of it left. node
// is empty if no node is short of memory. The limit is divided, because a key's messages may be spread over all shards.
func (s *Shard) scarcestMemory() (scarcest flow.Pool, node string) {
	shards := int64(s.cfg.Shards)
	for i := range s.memory.Nodes {
		n := &s.memory.Nodes[i]
		unfinished, _ := s.useAt(n)
		if p := flow.NewPool(n.softLimit()/shards, (n.softLimit()-unfinished)/shards); p.Scarce() && (node == "" || p.Free < scarcest.Free) {
			scarcest, node = p, n.Name
		}
	}
	return scarcest, node
}
