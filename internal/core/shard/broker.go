package shard

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// AcceptBroker switches a service to another message broker, and keeps the service's undelivered messages; see txn/broker.go.
type AcceptBroker struct {
	Token                   Token
	Service, Broker, Reason string
}

func (*AcceptBroker) event() {}

func (s *Shard) acceptBroker(ev *AcceptBroker) {
	audit := txn.Audit{Action: txn.AuditAcceptBroker, Subject: ev.Service, Detail: "accepted broker " + ev.Broker, Reason: ev.Reason}
	s.changeService(ev.Token, ev.Service, txn.AppendAcceptBroker(nil, ev.Service, ev.Broker), audit)
}

// serviceRejection returns the error for a rejected change of the registry.
func (s *Shard) serviceRejection(e *txn.Effect) *reason.Error {
	switch {
	case e.Reason == reason.InvalidService:
		return s.generationRejection(e.Service)
	case e.Reason == reason.LostCommitsChanged:
		return reason.New(e.Reason, "read the list again: assent service verify "+e.Name+" --list",
			"the count does not match: service %q lists %d", e.Name, len(e.Service.Verification.Lost))
	case e.Reason == reason.InvalidField:
		return reason.New(reason.InvalidService, "if its data was permanently replaced, remove it: assent service delete "+e.Name,
			"service %q prepares branches or undoes actions, so it is not a broker's agent", e.Name)
	case e.Reason == reason.IdentityMismatch && e.Service.Broker != "":
		return reason.New(e.Reason,
			"register this one under another name; if it replaces the service's broker, "+
				"run: assent service accept-broker "+e.Name+" "+e.Service.Broker+" --reason TEXT",
			"service %q is registered with a different broker or data identity", e.Name)
	}
	return rejection(e.Reason, e.Name)
}
