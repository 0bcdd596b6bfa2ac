package sweep

import (
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/rm"
	"github.com/assent-tx/assent/internal/wire"
)

// Limits on what is kept of a service's disabled operations.
const (
	maxDisabledNames = 16
	maxNameBytes     = 128
)

// recordDisabled keeps the disabled operations that a page of a listing names.
func (s *Sweeper) recordDisabled(service Service, page *rm.Listing) {
	disabled := wire.DisabledOperations{Service: service.Name, Count: len(page.Disabled)}
	for i, name := range slices.Sorted(maps.Keys(page.Disabled))[:min(disabled.Count, maxDisabledNames)] {
		disabled.Names = append(disabled.Names, rm.Printable(name, maxNameBytes))
		if i == 0 {
			disabled.Error = rm.Printable(page.Disabled[name], rm.MaxReasonBytes)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.services[service.Name]; e != nil && e.service.Generation == service.Generation {
		e.disabled = disabled
	}
}
