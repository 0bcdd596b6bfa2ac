// Package reach finds out which services this node cannot connect to. Package cluster compares the results of different
// nodes.
//
//	calls without a response -> Suspects -> Probe, on every node
//
// A failed call only selects a service for probing. The call proves nothing by itself, because a slow service and a
// broken network make it fail in the same way.
//
// access.go finds out in advance which services this node could not call.
package reach

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	maxSilentTargets = 16 << 10
	// forgetAfter is how long a silence is remembered after its latest call.
	forgetAfter = 2 * time.Minute
)

// Transport is a queue.Transport that can also connect to a server without calling it.
type Transport interface {
	queue.Transport
	Reach(ctx context.Context, u *url.URL) error
}

// Monitor wraps a Transport and records which targets do not respond. It is safe for concurrent use.
type Monitor struct {
	Transport
	inProcess func(url string) bool

	mu     sync.Mutex
	silent map[wire.Target]*silence
}

// silence is a series of calls without a response.
type silence struct {
	since, latest time.Time
	calls         int // since Suspects last returned the target
}

// NewMonitor returns a Monitor of t. inProcess reports whether this node serves a URL without a connection.
func NewMonitor(t Transport, inProcess func(url string) bool) *Monitor {
	return &Monitor{Transport: t, inProcess: inProcess, silent: map[wire.Target]*silence{}}
}

// Send implements queue.Transport.
func (m *Monitor) Send(a *queue.Attempt, c *rm.Call, e *rm.Endpoint) (rm.Result, bool) {
	r, mine := m.Transport.Send(a, c, e)
	if mine {
		m.record(wire.Target{Service: c.Service, Action: c.Action}, r.Responded)
	}
	return r, mine
}

func (m *Monitor) record(target wire.Target, responded bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if responded {
		delete(m.silent, target)
		return
	}
	s, now := m.silent[target], time.Now()
	if s == nil {
		if len(m.silent) == maxSilentTargets {
			return
		}
		s = &silence{since: now}
		m.silent[target] = s
	}
	s.latest = now
	s.calls++
}

// SilentSince reports whether calls to the target were failing at t, and none has had a response since.
func (m *Monitor) SilentSince(target wire.Target, t time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.silent[target]
	return s != nil && !s.since.After(t)
}

// Suspects returns up to limit targets that have been silent since t, apart from the targets in except. It prefers the
// targets with the most failed calls since Suspects last returned them. Busy targets therefore come first, and quiet
// targets get their turn later.
func (m *Monitor) Suspects(t time.Time, limit int, except []wire.Target) []wire.Target {
	type suspect struct {
		target  wire.Target
		silence *silence
	}
	var all []suspect
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for target, s := range m.silent {
		switch {
		case now.Sub(s.latest) > forgetAfter:
			delete(m.silent, target)
		case s.calls > 0 && !s.since.After(t) && !slices.Contains(except, target):
			all = append(all, suspect{target, s})
		}
	}
	slices.SortFunc(all, func(a, b suspect) int { return cmp.Compare(b.silence.calls, a.silence.calls) })
	var targets []wire.Target
	for _, s := range all[:min(len(all), limit)] {
		s.silence.calls = 0
		targets = append(targets, s.target)
	}
	return targets
}
