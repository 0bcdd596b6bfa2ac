package nats

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/agent/publish"
)

const (
	// cacheLifetime is how long a stream's configuration and the user's permissions are used without a lookup.
	cacheLifetime = 5 * time.Second
	maxStreams    = 1024 // in the cache

	// confirmAfter is the time between two lookups, both of which must find no stream before a message is refused. A
	// server in lame duck mode removes its streams just before it stops responding.
	confirmAfter = 100 * time.Millisecond
)

// streams finds the stream that stores a subject. It caches by stream, so that new subjects cost no request.
type streams struct {
	client   *client
	log      *slog.Logger
	unusable *unusableStreams

	mu    sync.Mutex
	known map[string]*cachedStream // by name
}

type cachedStream struct {
	config  *jetstream.StreamConfig
	expires time.Time
}

// check returns a refusal if no stream would store a message of that size.
func (s *streams) check(ctx context.Context, subject string, size int) error {
	if config := s.cached(subject); config != nil && accepts(config, size) == nil {
		return nil
	}
	config, err := s.lookUp(ctx, subject)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		s.forget(subject)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(confirmAfter):
		}
		config, err = s.lookUp(ctx, subject)
	}
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return publish.Refuse(publish.NoDestination, "no stream covers the subject %q: create one, or correct the subject", subject)
	case err != nil:
		return fmt.Errorf("look up the stream of %q: %w", subject, err)
	}
	s.remember(subject, config)
	if refusal := checkSettings(config); refusal != nil {
		s.unusable.add(config.Name, subject, refusal)
	}
	return accepts(config, size)
}

func accepts(config *jetstream.StreamConfig, size int) error {
	if err := checkSettings(config); err != nil {
		return err
	}
	limit := int64(math.MaxInt64)
	for _, l := range []int64{int64(config.MaxMsgSize), config.MaxBytes} {
		if l > 0 {
			limit = min(limit, l)
		}
	}
	if int64(size) > limit {
		return publish.Refuse(publish.TooLarge, "the message has %d bytes with its headers; stream %q accepts at most %d",
			size, config.Name, limit)
	}
	return nil
}

// checkSettings returns a refusal if the stream is unusable for any message.
func checkSettings(config *jetstream.StreamConfig) error {
	switch {
	case config.Sealed:
		return publish.Refuse(publish.NoDestination, "stream %q is sealed", config.Name)
	case config.NoAck:
		return publish.Refuse(publish.NoDestination, "stream %q does not acknowledge messages: turn off its no_ack", config.Name)
	case config.AllowMsgCounter:
		return publish.Refuse(publish.NoDestination, "stream %q stores only counters", config.Name)
	case config.Storage == jetstream.MemoryStorage && config.Replicas <= 1:
		return publish.Refuse(publish.NoDestination, "stream %q is only in one server's memory, so a restart would lose the message: "+
			"let its consumers finish, and then recreate it with file storage", config.Name)
	case config.PersistMode == jetstream.AsyncPersistMode:
		return publish.Refuse(publish.NoDestination, "stream %q acknowledges a message before it writes it, so a crash would lose it: "+
			"let its consumers finish, and then recreate it with the default persist_mode", config.Name)
	}
	return nil
}

// cached returns the cached configuration of the subject's stream, or nil if the caller must look the subject up. When
// an entry expires, only one caller gets nil, and the other callers keep using the entry. A stream without a leader
// therefore does not delay every validation.
func (s *streams) cached(subject string) *jetstream.StreamConfig {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, entry := range s.known {
		if !matchesAny(entry.config.Subjects, subject) {
			continue
		}
		if now := time.Now(); now.After(entry.expires) {
			entry.expires = now.Add(cacheLifetime)
			return nil
		}
		return entry.config
	}
	return nil
}

// name returns the stream that covered a subject at the last lookup, or "".
func (s *streams) name(subject string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, entry := range s.known {
		if matchesAny(entry.config.Subjects, subject) {
			return name
		}
	}
	return ""
}

func (s *streams) lookUp(ctx context.Context, subject string) (*jetstream.StreamConfig, error) {
	name, err := s.client.streamOf(ctx, subject)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, jetstream.ErrStreamNotFound
	}
	info, err := s.client.api(ctx, "STREAM.INFO."+name, nil)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound): // a cluster also reports this while it is placing the stream
		return nil, fmt.Errorf("stream %q is not available", name)
	case err != nil:
		return nil, err
	}
	return &info.Config, nil
}

func (s *streams) remember(subject string, config *jetstream.StreamConfig) {
	s.mu.Lock()
	_, seen := s.known[config.Name]
	s.forgetLocked(subject) // the subject may have moved from another stream
	if len(s.known) >= maxStreams {
		clear(s.known)
	}
	s.known[config.Name] = &cachedStream{config, time.Now().Add(cacheLifetime)}
	s.mu.Unlock()
	if seen {
		return
	}
	s.log.Info("found a stream", "stream", config.Name, "duplicate_window", config.Duplicates, "replicas", config.Replicas)
	if config.Storage == jetstream.MemoryStorage && config.Replicas > 1 {
		s.log.Warn("the stream is only in memory, so it loses its messages if all its servers restart together", "stream", config.Name)
	}
}

// forget makes the next check of a subject look it up.
func (s *streams) forget(subject string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(subject)
}

func (s *streams) forgetLocked(subject string) {
	for name, entry := range s.known {
		if matchesAny(entry.config.Subjects, subject) {
			delete(s.known, name)
		}
	}
}
