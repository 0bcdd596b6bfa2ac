// Package logging reports failures of background work, which no caller sees.
package logging

import (
	"log/slog"
	"sync"
	"time"
)

// Unset is the logger of an application that has configured none. It discards everything.
var Unset = slog.New(slog.DiscardHandler)

// OrDefault returns log, or slog's default logger if log is Unset. Use it for warnings that precede an outage.
func OrDefault(log *slog.Logger) *slog.Logger {
	if log == Unset {
		return slog.Default()
	}
	return log
}

const (
	// Grace is how long work may fail before the failure counts as lasting. It covers a restart or a failover.
	Grace = 30 * time.Second

	repeatInterval = time.Minute
)

// Streak tracks the consecutive failures of work that is retried. Its zero value is ready to use, and it is safe for
// concurrent use.
type Streak struct {
	mu              sync.Mutex
	err             error // of the latest attempt
	since, loggedAt time.Time
}

// Record notes the result of an attempt, and reports whether to log it. That is the case once the work has failed for
// grace, and then once a minute.
func (s *Streak) Record(now time.Time, grace time.Duration, err error) (shouldLog bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.since, s.loggedAt = now, time.Time{}
	}
	s.err = err
	if err == nil || now.Sub(s.since) < grace || now.Sub(s.loggedAt) < repeatInterval {
		return false
	}
	s.loggedAt = now
	return true
}

// Err returns the latest error if the work has been failing for at least grace, and otherwise nil.
func (s *Streak) Err(now time.Time, grace time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if grace > 0 && now.Sub(s.since) < grace {
		return nil
	}
	return s.err
}

// Report records the result of an attempt. It logs a lasting failure as a warning, and any other at debug level.
// log may be nil.
func (s *Streak) Report(log *slog.Logger, err error, message string, args ...any) {
	switch lasting := s.Record(time.Now(), Grace, err); {
	case err == nil || log == nil:
	case lasting:
		OrDefault(log).Warn(message, append(args, "error", err)...)
	default:
		log.Debug(message, append(args, "error", err)...)
	}
}
