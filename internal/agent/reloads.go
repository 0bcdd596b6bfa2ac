package agent

import (
	"fmt"
	"maps"
	"slices"
	"sync"
)

// WatchReloads returns a function that reports why the agent cannot reload its password or its TLS files.
// Call WatchReloads before the agent starts.
func (s *Settings) WatchReloads() (check func() error) {
	r := &reloads{checks: map[string]func() error{}}
	s.reloads = r
	if connection, ok := s.Database.(interface{ reportTo(r *reloads) }); ok {
		connection.reportTo(r)
	}
	return r.firstError
}

func (c *Connection) reportTo(r *reloads) { c.reloads = r }

// reloads has a check for each thing that an agent reloads. A nil *reloads records nothing.
type reloads struct {
	mu     sync.Mutex
	checks map[string]func() error
}

// watch adds a check, or replaces the one from before the agent's restart.
func (r *reloads) watch(what string, check func() error) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checks[what] = check
}

func (r *reloads) firstError() error {
	r.mu.Lock()
	checks := maps.Clone(r.checks)
	r.mu.Unlock()
	for _, what := range slices.Sorted(maps.Keys(checks)) {
		if err := checks[what](); err != nil {
			return fmt.Errorf("cannot reload %s: %w", what, err)
		}
	}
	return nil
}
