package mysql

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

const (
	// killGrace is how long a statement has to stop before its connection is closed.
	killGrace = 5 * time.Second
	// killInterval is the time between attempts. A KILL that overtakes its statement has no effect.
	killInterval = 250 * time.Millisecond
)

var errStatementTimeout = errors.New("it ran longer than the agent's --statement-timeout")

// killer stops statements on the server. MySQL's max_execution_time applies only to SELECT, and closing the
// connection does not stop a statement either: it would run on and keep its locks. KILL QUERY also
// preserves the session, which can then report whether the statement wrote outside the transaction.
type killer struct {
	db      *sql.DB // separate from the branches' pool, which may be exhausted
	timeout time.Duration
	log     *slog.Logger
}

// limit calls run, which must execute one statement in s. It kills that statement when the timeout expires or
// ctx is done. It then returns an error even if run succeeds, because an interrupted SLEEP() reports success.
func (k *killer) limit(ctx context.Context, s *session, run func(ctx context.Context) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	expired, cancel := context.WithTimeout(ctx, k.timeout)
	defer cancel()
	running, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()
	returned := make(chan struct{})
	stop := context.AfterFunc(expired, func() {
		defer disconnect()
		k.kill(running, s, returned)
	})
	err := run(running)
	if stop() {
		return err
	}
	close(returned)
	<-running.Done()
	s.tainted = true // a delayed KILL must not hit another branch
	if err := ctx.Err(); err != nil {
		return err
	}
	if sqlagent.VoteFor(err) != nil { // the statement's result was rejected first, and a retry would not change that
		return err
	}
	return errStatementTimeout
}

// kill sends KILL QUERY for target until its statement has returned, or killGrace has passed.
func (k *killer) kill(ctx context.Context, target *session, returned <-chan struct{}) {
	ctx, cancel := context.WithTimeout(ctx, killGrace)
	defer cancel()
	for {
		err := onSession(ctx, k.db, func(s *session) error {
			if s.server != target.server {
				s.tainted = true
				return errors.New("the DSN's address leads to another server")
			}
			return s.exec(ctx, "KILL QUERY "+target.id)
		})
		select {
		case <-returned:
			return
		case <-ctx.Done():
			k.log.Warn("a statement did not stop in time: closing its connection; it may keep its locks until the server ends it",
				"connection", target.id, "error", err)
			return
		case <-time.After(killInterval):
		}
	}
}
