package shard

import (
	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// hazardsFull returns an error if a command has work for a service that has caused MaxHazards unresolved hazards. Only an
// operator removes a hazard, so rejecting new work is the only way to bound their number.
func (s *Shard) hazardsFull(command []byte) *reason.Error {
	if s.st.Hazards() < s.cfg.MaxHazards {
		return nil // avoid decoding the command
	}
	for _, service := range txn.CommandServices(command) {
		if n := s.st.HazardsAt(service); n >= s.cfg.MaxHazards {
			return flow.Hazards.RejectFor(flow.User{Service: service}, service, n)
		}
	}
	return nil
}
