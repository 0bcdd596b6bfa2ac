package local

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/assent-tx/assent/internal/node/durable"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const maxMissingAgents = 1000

// roster remembers a node's agents across restarts. The registry cannot, because an agent that shuts down leaves it.
type roster struct {
	dir      string
	services []string // of the configured agents
}

// RecordAgents notes in the data directory that this node runs the agents of the given services.
func (t *Transport) RecordAgents(data string, services []string) error {
	r := &roster{filepath.Join(data, wire.AgentMarkers), slices.Compact(slices.Sorted(slices.Values(services)))}
	t.roster.Store(r)
	if len(services) == 0 {
		return nil
	}
	err := durable.MkdirAll(r.dir, 0o700)
	for _, service := range r.services {
		err = errors.Join(err, os.WriteFile(filepath.Join(r.dir, filepath.Base(service)), nil, 0o600))
	}
	return errors.Join(err, durable.SyncDir(r.dir))
}

// Agents returns the configured agents, and then those of earlier runs. Deleting a marker takes effect immediately.
func (t *Transport) Agents() (agents []wire.RedundantAgent) {
	r := t.roster.Load()
	if r == nil {
		return nil
	}
	for _, service := range r.services {
		agents = append(agents, wire.RedundantAgent{Service: service})
	}
	markers, _ := os.ReadDir(r.dir) // a node that never had an agent has no folder
	for _, marker := range markers[:min(len(markers), maxMissingAgents)] {
		if !slices.Contains(r.services, marker.Name()) {
			agents = append(agents, wire.RedundantAgent{Service: marker.Name(), Missing: true})
		}
	}
	return agents
}
