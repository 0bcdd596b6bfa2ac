package nats

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	recheckInterval = 2 * time.Second
	// reportUnusableFor ends the report of a stream that gets no more messages. A sealed stream never becomes usable.
	reportUnusableFor = time.Hour
)

// unusableStreams tracks the streams whose settings have caused a refusal, for the agent's listing. Other unusable streams
// are not reported, because they may belong to other applications.
type unusableStreams struct {
	lookUp       func(ctx context.Context, subject string) (*jetstream.StreamConfig, error)
	requestSweep func(context.Context)
	log          *slog.Logger
	cancel       context.CancelFunc
	watching     sync.WaitGroup

	mu      sync.Mutex
	latest  map[string]streamRefusal // by stream
	changed bool                     // a stream was added or removed since the last request for a sweep
}

type streamRefusal struct {
	subject string // may hold personal data, so it is not reported
	cause   string
	at      time.Time
}

// watchUnusableStreams starts a goroutine, which close ends.
func watchUnusableStreams(
	lookUp func(context.Context, string) (*jetstream.StreamConfig, error), requestSweep func(context.Context), log *slog.Logger,
) *unusableStreams {
	ctx, cancel := context.WithCancel(context.Background())
	u := &unusableStreams{lookUp: lookUp, requestSweep: requestSweep, log: log, cancel: cancel, latest: map[string]streamRefusal{}}
	u.watching.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(recheckInterval):
				u.recheck(ctx)
			}
		}
	})
	return u
}

func (u *unusableStreams) close() {
	u.cancel()
	u.watching.Wait()
}

// add records that a stream's settings have caused the refusal of a message.
func (u *unusableStreams) add(stream, subject string, refusal error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, known := u.latest[stream]; !known {
		if len(u.latest) >= maxStreams {
			return
		}
		u.changed = true
		u.log.Warn("refusing all messages for a stream", "stream", stream, "error", refusal)
	}
	u.latest[stream] = streamRefusal{subject, refusal.Error(), time.Now()}
}

// causes returns why each stream is unusable.
func (u *unusableStreams) causes() map[string]string {
	u.mu.Lock()
	defer u.mu.Unlock()
	causes := make(map[string]string, len(u.latest))
	for stream, refusal := range u.latest {
		causes[stream] = refusal.cause
	}
	return causes
}

// recheck removes the streams that no longer need an operator. After any change, it has the coordinator read the listing.
func (u *unusableStreams) recheck(ctx context.Context) {
	u.mu.Lock()
	resolved := maps.Clone(u.latest)
	u.mu.Unlock()
	maps.DeleteFunc(resolved, func(stream string, r streamRefusal) bool { return u.persists(ctx, stream, r) })

	u.mu.Lock()
	for stream, r := range resolved {
		if u.latest[stream] == r { // a later refusal outdates the lookup
			delete(u.latest, stream)
			u.changed = true
		}
	}
	changed := u.changed
	u.changed = false
	u.mu.Unlock()
	if changed {
		u.requestSweep(ctx)
	}
}

// persists reports whether a refusal is recent, and the stream would repeat it. A failed lookup proves no repair.
func (u *unusableStreams) persists(ctx context.Context, stream string, r streamRefusal) bool {
	if time.Since(r.at) >= reportUnusableFor {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	config, err := u.lookUp(ctx, r.subject)
	if err != nil {
		return !errors.Is(err, jetstream.ErrStreamNotFound)
	}
	return config.Name == stream && checkSettings(config) != nil
}
