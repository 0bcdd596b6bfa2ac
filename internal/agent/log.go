package agent

import (
	"context"
	"hash/maphash"
	"log/slog"
	"sync"
	"time"
)

const (
	// The same warning or error is logged at most maxRepeats times in repeatPeriod.
	maxRepeats   = 3
	repeatPeriod = time.Minute
	// maxRemembered limits the distinct lines that are counted.
	maxRemembered = 4096
)

// repeatLimiter is a log handler that drops repetitions of a warning or error, such as the error of a call that is
// retried for days. When the same line is next logged, its attribute repeats_omitted says how many repetitions were
// dropped.
type repeatLimiter struct {
	slog.Handler
	seed maphash.Seed

	mu    sync.Mutex
	lines map[uint64]*repeats // by the hash of their level, message and attributes
}

type repeats struct {
	since           time.Time
	logged, dropped int
}

func limitRepeats(h slog.Handler) slog.Handler {
	return &repeatLimiter{Handler: h, seed: maphash.MakeSeed(), lines: map[uint64]*repeats{}}
}

// WithAttrs implements slog.Handler. Lines with different attributes are not repetitions of each other, so the new
// handler has its own counts.
func (l *repeatLimiter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return limitRepeats(l.Handler.WithAttrs(attrs))
}

// WithGroup implements slog.Handler.
func (l *repeatLimiter) WithGroup(name string) slog.Handler {
	return limitRepeats(l.Handler.WithGroup(name))
}

// Handle implements slog.Handler.
func (l *repeatLimiter) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn {
		return l.Handler.Handle(ctx, r)
	}
	text := r.Level.String() + "\x00" + r.Message
	r.Attrs(func(a slog.Attr) bool {
		text += "\x00" + a.String()
		return true
	})
	dropped, keep := l.count(maphash.String(l.seed, text), r.Time)
	if !keep {
		return nil
	}
	if dropped > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("repeats_omitted", dropped))
	}
	return l.Handler.Handle(ctx, r)
}

// count reports whether to log a line. If the line is to be logged, dropped is how often the line was dropped since it
// was last logged.
func (l *repeatLimiter) count(line uint64, now time.Time) (dropped int, keep bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.lines[line]
	if r == nil {
		if len(l.lines) >= maxRemembered {
			clear(l.lines)
		}
		r = &repeats{since: now}
		l.lines[line] = r
	}
	if now.Sub(r.since) >= repeatPeriod {
		dropped = r.dropped
		*r = repeats{since: now}
	}
	if r.logged >= maxRepeats {
		r.dropped++
		return 0, false
	}
	r.logged++
	return dropped, true
}
