package findings

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/wire"
)

// Source is what a snapshot is taken of. Its methods return when their context ends.
type Source interface {
	Cluster(ctx context.Context) (wire.Cluster, error)
	Vitals(ctx context.Context) ([]wire.Vitals, error)
	Services(ctx context.Context) ([]wire.Service, error)
	Locks(ctx context.Context, q wire.LockQuery) (wire.LockPage, error)
	Transactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error)
}

// Snapshot is the state of a cluster as one node sees it. It is shared: nobody changes it.
type Snapshot struct {
	At       time.Time
	Cluster  wire.Cluster
	Vitals   []wire.Vitals
	Services []wire.Service
	Waits    wire.LockPage // locks that are waited for; with a token, there are more
	Missing  []string      // the parts that could not be read
	Findings []Finding     // the worst first

	hazards wire.TransactionPage // not exported, since they have payloads
}

// What a snapshot reads of long lists.
const (
	maxWaits   = 1000
	maxHazards = 100
)

// take reads all parts at once, so that one that hangs costs no other.
func take(ctx context.Context, from Source) *Snapshot {
	s := &Snapshot{}
	parts := []struct {
		name string
		read func() error
	}{
		{"cluster", func() (err error) { s.Cluster, err = from.Cluster(ctx); return err }},
		{"vitals", func() (err error) { s.Vitals, err = from.Vitals(ctx); return err }},
		{"services", func() (err error) { s.Services, err = from.Services(ctx); return err }},
		{"waits", func() (err error) {
			s.Waits, err = from.Locks(ctx, wire.LockQuery{Waited: true, PageSize: maxWaits})
			return err
		}},
		{"hazards", func() (err error) {
			s.hazards, err = from.Transactions(ctx, wire.ListQuery{State: "hazard", PageSize: maxHazards})
			return err
		}},
	}
	errs := make([]error, len(parts))
	var wg sync.WaitGroup
	for i, p := range parts {
		wg.Go(func() { errs[i] = p.read() })
	}
	wg.Wait()
	for i, p := range parts {
		if errs[i] != nil {
			s.Missing = append(s.Missing, p.name)
		}
	}
	s.At = time.Now()
	return s
}

// Redacted is a copy in which all that services have said has gone through redact.
func (s *Snapshot) Redacted(redact func(service, said string) string) *Snapshot {
	c := *s
	c.Services, c.Findings = slices.Clone(s.Services), slices.Clone(s.Findings)
	for i := range c.Services {
		v := &c.Services[i]
		v.Health.LastError = redact(v.Name, v.Health.LastError)
	}
	for i := range c.Findings {
		f := &c.Findings[i]
		f.Said = redact(f.Subject, f.Said)
	}
	return &c
}
