package sqlagent

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// slowCall is the duration from which a call would hold up a group.
const slowCall = 100 * time.Millisecond

// slowPeriod is how long an operation counts as slow. It must end, because on a busy server any call that runs alone may be slow.
const slowPeriod = 5 * time.Second

// pace tracks whether an operation is slow on any key, because of its statements or a locked table. Its prepares then
// run alone at once, until one of them is fast.
type pace struct {
	slowUntil atomic.Int64 // in Unix ms

	mu       sync.Mutex
	lastKeys []string // of the last call that held up a group
	lastAt   time.Time
}

// heldUp records that a call has held up a group. A single locked row says nothing about the operation.
func (p *pace) heldUp(keys []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.lastAt) < time.Second && (len(keys) == 0 || !slices.Equal(keys, p.lastKeys)) {
		p.markSlow()
	}
	p.lastKeys, p.lastAt = keys, time.Now()
}

// ranAlone records a prepare that has run alone.
func (p *pace) ranAlone(took time.Duration, tooSlowForGroup bool) {
	if took < slowCall {
		p.slowUntil.Store(0)
	} else if tooSlowForGroup {
		p.markSlow()
	}
}

func (p *pace) markSlow() { p.slowUntil.Store(time.Now().Add(slowPeriod).UnixMilli()) }

func (p *pace) isSlow() bool { return time.Now().UnixMilli() < p.slowUntil.Load() }

func (m *member) isSlow() bool {
	return m.prepares() && slices.ContainsFunc(m.plan, func(in invocation) bool { return in.definition.pace.isSlow() })
}
