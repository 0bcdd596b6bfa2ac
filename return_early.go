package assent

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"
)

// This file requests the checks of local commits in the background, for Config.ReturnEarly. The outcome does not depend
// on these requests: without one, the coordinator runs the check after the idle timeout. All SDKs have the same limits.

const (
	maxBackgroundChecks = 64
	// backgroundCheckTimeout is the default idle timeout. It also bounds Client.Close.
	backgroundCheckTimeout = 10 * time.Second
)

type backgroundChecks struct {
	log *slog.Logger // never discards: it is the only report of a lost commit

	mu      sync.Mutex
	pending int
	closed  bool
	running sync.WaitGroup
}

// start runs request in the background, unless all slots are taken or the client is closed.
func (b *backgroundChecks) start(request func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed || b.pending == maxBackgroundChecks {
		return false
	}
	b.pending++
	b.running.Go(func() {
		request()
		b.mu.Lock()
		defer b.mu.Unlock()
		b.pending--
	})
	return true
}

// close waits for the pending requests.
func (b *backgroundChecks) close() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.running.Wait()
}

func (b *backgroundChecks) logger() *slog.Logger { return cmp.Or(b.log, slog.Default()) }

// checkInBackground follows a successful COMMIT, and reports whether the caller may return.
func (l *localCall) checkInBackground(ctx context.Context) bool {
	background := l.c.background
	if background == nil || l.submission.Completed {
		return false
	}
	// The goroutine must not use ctx, since some web frameworks reuse it for their next request.
	request, err := l.c.newRequest(ctx, l.id, http.MethodPost, submitPath+"/"+l.id+"/commit", commitBody{Wait: "decided"})
	if err != nil {
		return false
	}
	c, id := l.c, l.id
	return background.start(func() {
		ctx, cancel := context.WithTimeout(context.Background(), backgroundCheckTimeout)
		defer cancel()
		request.Wait = seenWithin
		for pause := retries.First; ; pause = retries.Next(pause) {
			t := new(Transaction)
			err := c.retry(ctx, noNewWork, nil, request, t)
			if err == nil && t.ID != id {
				err = errUnexpectedResponse
			}
			switch {
			case err != nil:
				background.logger().Warn("assent: cannot confirm a local commit; its operations will follow the coordinator's own check",
					"transaction", id, "error", err)
				return
			case t.Aborted():
				background.logger().Error("assent: a local commit is lost", "transaction", id, "error", &LocalCommitLostError{Transaction: t})
				return
			case t.Committed():
				return
			}
			sleep(ctx, pause)
		}
	})
}
