package localtx

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// Limits of retries.
const (
	MaxAttempts       = 50
	maxSchemaAttempts = 600 // for creating tables: another process may be building a large index
	InitialBackoff    = time.Millisecond
	maxBackoff        = 100 * time.Millisecond
)

// Retry runs f, and retries it with backoff after a retryable error, up to maxAttempts attempts.
func (db *DB) Retry(ctx context.Context, maxAttempts int, f func() error) error {
	delay := InitialBackoff
	for attempt := 1; ; attempt++ {
		err := f()
		switch {
		case err == nil:
			return nil
		case db.Dialect.LockTimeout(err) && !errors.Is(err, protocol.ErrOverloaded):
			return fmt.Errorf("%w: a lock was not granted in time: %w", protocol.ErrOverloaded, err)
		case !db.Dialect.Retryable(err) && !errors.Is(err, store.ErrRaced) && !errors.Is(err, agentlink.ErrRunAgain):
			return err
		case attempt == maxAttempts:
			return fmt.Errorf("%w: the database was busy %d times: %w", protocol.ErrOverloaded, attempt, err)
		}
		if ended := SleepBackoff(ctx, &delay); ended != nil {
			return fmt.Errorf("%w; the database was busy: %w", ended, err)
		}
	}
}

// SleepBackoff sleeps before a retry, with jitter, and doubles the backoff.
func SleepBackoff(ctx context.Context, delay *time.Duration) error {
	timer := time.NewTimer(*delay/2 + rand.N(*delay))
	*delay = backoff.Of(InitialBackoff, maxBackoff).Next(*delay)
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		timer.Stop()
		return ctx.Err()
	}
}
