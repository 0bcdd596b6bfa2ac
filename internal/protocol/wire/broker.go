package wire

import (
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

const maxBrokerBytes = 128

// BrokerChange is an operator's request to move a service to another broker.
type BrokerChange struct {
	Service string `json:"Service"`
	Broker  string `json:"Broker"`
	Reason  string `json:"Reason"`
}

// CheckBroker rejects an invalid name of a broker.
func CheckBroker(name string) error {
	if name == "" || len(name) > maxBrokerBytes || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return reason.InField(reason.New(reason.InvalidService,
			"use 1 to 128 printable ASCII characters without spaces, as the agent reports them",
			"%.150q is not the name of a broker", name), "broker")
	}
	return nil
}

func (s *ServiceSpec) checkBroker() error {
	switch {
	case s.Broker == "":
		return nil
	case s.Prepares():
		return reason.InField(reason.New(reason.InvalidService, `use "identity" instead`, "a service that prepares branches has no broker"),
			"broker")
	}
	return CheckBroker(s.Broker)
}
