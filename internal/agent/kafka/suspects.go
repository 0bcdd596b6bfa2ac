package kafka

import (
	"errors"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

const (
	maxSuspects = 16384
	// After a repeated failure, the suspects that have failed repeatedly are paused. The pause is suspectPauseFactor
	// times the duration of the failed attempt, within these bounds. The lanes thus spend most of their time on other
	// operations.
	minSuspectPause    = time.Second
	maxSuspectPause    = 30 * time.Second
	suspectPauseFactor = 3
)

// suspects tracks the operations whose messages Kafka has rejected for a reason that routing did not foresee. Each
// rejection fails a whole Kafka transaction and costs a new session.
//
// Kafka rejects all records of a partition's batch together, so an operation's first failure may be another operation's
// fault. After a first failure, the operation is therefore not delayed, but runs alone from then on. The operations
// that have also failed alone share a rate limit.
type suspects struct {
	mu     sync.Mutex
	known  *lru.Cache[marker, suspect]
	paused time.Time // until then, no operation that has failed repeatedly is retried
	trying bool      // an operation that has failed repeatedly is being retried
}

type suspect struct {
	repeated bool
	err      error
}

func newSuspects() *suspects {
	known, _ := lru.New[marker, suspect](maxSuspects) // fails only for a size below 1
	return &suspects{known: known}
}

// try runs one attempt of an operation. If the operation must wait, try returns the operation's last error instead. If
// the attempt fails because of its own messages, the operation becomes a suspect.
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
