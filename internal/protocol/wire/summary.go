package wire

import "encoding/json"

// FailingInstances is what a node needs from the leader of shard 0 to summarize the services in its own registry.
type FailingInstances struct {
	// a replica that has applied this entry has the leader's registry
	RegistryIndex uint64                               `json:"RegistryIndex"`
	ByService     map[string]map[string]InstanceHealth `json:"ByService"` // and then by instance
}

// CountDeclarations returns the number of declared operations and actions. It also works for a summary.
func (s *Service) CountDeclarations() int {
	declared := s.Declarations()
	if len(s.EncodedDeclarations) > 0 {
		_ = json.Unmarshal(s.EncodedDeclarations, &declared) // a node encoded it
	}
	return len(declared.Operations) + len(declared.Actions)
}
