package sqlagent

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// slowCall is the duration from which a call is slow, which means that it would delay the other calls of a group.
const slowCall = 100 * time.Millisecond

// slowPeriod is how long an operation counts as slow. A fast prepare ends the period early, but the period also needs a
// time limit: on a busy server, every call that runs alone may be slow.
const slowPeriod = 5 * time.Second

// pace tracks whether an operation is slow regardless of its keys, for example because its statements take long or its
// table is locked. While an operation is slow, its prepares run alone without first trying a group. The operation stops
// being slow when one of those prepares is fast, or after slowPeriod.
type pace struct {
	slowUntil atomic.Int64 // in Unix ms

	mu       sync.Mutex
	lastKeys []string // of the last call that held up a group
	lastAt   time.Time
}

// heldUp records that a call of the operation has held up a group, while the call was blocked on keys. The operation
// becomes slow if the previous such call was less than a second ago and had different keys, or if keys is empty.
// Repeated waits for the same keys do not count: one locked row can cause them, while the operation is fast on all
// other rows.
func (p *pace) heldUp(keys []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.lastAt) < time.Second && (len(keys) == 0 || !slices.Equal(keys, p.lastKeys)) {
		p.markSlow()
	}
	p.lastKeys, p.lastAt = keys, time.Now()
}

// ranAlone records how long a prepare took outside a group. A fast prepare ends the operation's slow period. A slow
// prepare starts a new period only if tooSlowForGroup is set.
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
