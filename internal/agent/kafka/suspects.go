package kafka

import (
	"errors"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

const (
	maxSuspects = 16384
	// After a repeated failure, suspects wait for suspectPauseFactor times as long as it took, within these
	// bounds. The lanes thus spend most of their time on other operations.
	minSuspectPause    = time.Second
	maxSuspectPause    = 30 * time.Second
	suspectPauseFactor = 3
)

// suspects tracks the operations whose messages Kafka has rejected for a reason that routing did not foresee.
// Each rejection fails a whole Kafka transaction and costs a new session.
//
// Kafka rejects all records of a partition's batch together, so a first failure proves nothing, and the
// operation only runs alone from then on. Operations that have also failed alone share a rate limit.
type suspects struct {
	mu     sync.Mutex
	known  *lru.Cache[marker, suspect]
	paused time.Time // until then, no repeated failure is retried
	trying bool      // one is being retried
}

type suspect struct {
	repeated bool
	err      error
}

func newSuspects() *suspects {
	known, _ := lru.New[marker, suspect](maxSuspects) // fails only for a size below 1
	return &suspects{known: known}
}

// try runs one attempt of an operation, or returns its last error if it must wait. If the attempt
// fails because of its own messages, the operation becomes a suspect.
func (s *suspects) try(m marker, attempt func(alone bool) error) error {
	s.mu.Lock()
	last, known := s.known.Get(m)
	if last.repeated && (s.trying || time.Now().Before(s.paused)) {
		s.mu.Unlock()
		return last.err
	}
	s.trying = s.trying || last.repeated
	s.mu.Unlock()

	start := time.Now()
	err := attempt(known)

	s.mu.Lock()
	defer s.mu.Unlock()
	if last.repeated {
		s.trying = false
	}
	switch failure, ok := errors.AsType[*attemptError](err); {
	case err == nil:
		s.known.Remove(m)
	case ok && failure.blame:
		s.known.Add(m, suspect{repeated: known, err: failure.err})
		if known {
			s.paused = time.Now().Add(min(max(suspectPauseFactor*time.Since(start), minSuspectPause), maxSuspectPause))
		}
	}
	return err
}
