package findings

import (
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Redacted returns a copy of the snapshot in which all text that came from services has passed through redact.
func (s *Snapshot) Redacted(redact func(service, message string) string) *Snapshot {
	c := *s
	copied := false // copy on write: there may be thousands of services, and every page calls this
	for i := range s.Services {
		if !s.Services[i].HasErrorText() {
			continue
		}
		if !copied {
			c.Services, copied = slices.Clone(s.Services), true
		}
		c.Services[i].Redact(redact)
	}
	c.Vitals = make([]wire.Vitals, len(s.Vitals))
	for i := range s.Vitals {
		c.Vitals[i] = shownVitals(&s.Vitals[i])
	}
	c.Findings = slices.Clone(s.Findings)
	for i := range c.Findings {
		f := &c.Findings[i]
		f.LastError = redact(f.Subject, f.LastError)
	}
	return &c
}

// shownVitals returns the node's own measurements. It omits every field that it does not name, because many fields
// quote services, and the findings already contain what readers need of those.
func shownVitals(v *wire.Vitals) wire.Vitals {
	return wire.Vitals{
		Member: v.Member, Name: v.Name, Shards: v.Shards, Heard: v.Heard, Responded: v.Responded,
		DiskLow: v.DiskLow, Diverged: v.Diverged, DirectoryGone: v.DirectoryGone, Backup: v.Backup,
		LogWrites: v.LogWrites, LogLatency: v.LogLatency, Disk: v.Disk, Certificates: v.Certificates, History: v.History,
	}
}
