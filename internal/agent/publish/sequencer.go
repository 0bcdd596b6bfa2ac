package publish

import (
	"errors"
	"fmt"

	lru "github.com/hashicorp/golang-lru/v2"
)

// maxInterrupted limits the operations whose progress a Sequencer remembers.
const maxInterrupted = 16 << 10

// Sequencer publishes operations to a broker that cannot store several messages atomically.
//
// A Sequencer sends a message only when the previous message is stored. If messages were pipelined, the broker could
// reject one message and store the next, and the retry would reverse their order.
//
// A retry resumes at the message that failed. Otherwise, while one message keeps failing, every attempt would duplicate
// all earlier messages, and a slow broker might never get to the last message within the timeout. The progress is kept
// in memory only: losing it causes duplicates, but loses no message.
type Sequencer[D Destination] struct {
	stored *lru.Cache[string, int] // the number of stored messages, by the id of an operation's first message
}

// NewSequencer returns a Sequencer, which is safe for concurrent use.
func NewSequencer[D Destination]() *Sequencer[D] {
	stored, _ := lru.New[string, int](maxInterrupted) // fails only for a size below 1
	return &Sequencer[D]{stored}
}

// Publish calls store for each message, and stops at the first error. store must return nil only if the
// broker has confirmed the message.
//
// The error names the messages that are stored, so that an operator who repairs the operation does not send them again
// under new ids. That note comes first, because the coordinator may truncate the text.
func (s *Sequencer[D]) Publish(op *Operation[D], store func(*Message[D]) error) error {
	key := op.Messages[0].ID
	first, _ := s.stored.Get(key)
	for i := first; i < len(op.Messages); i++ {
		if err := store(&op.Messages[i]); err != nil {
			if i > 0 {
				s.stored.Add(key, i)
			}
			return withPrefix(fmt.Sprintf("messages[%d]%s", i, storedNote(i)), err)
		}
	}
	s.stored.Remove(key)
	return nil
}

// MarkStored makes the next Publish of an operation succeed without storing anything.
func (s *Sequencer[D]) MarkStored(op *Operation[D]) {
	s.stored.Add(op.Messages[0].ID, len(op.Messages))
}

// HasProgress reports whether the next Publish of an operation would skip a message.
func (s *Sequencer[D]) HasProgress(op *Operation[D]) bool {
	return s.stored.Contains(op.Messages[0].ID)
}

// storedNote says that the first n messages are stored.
func storedNote(n int) string {
	switch n {
	case 0:
		return ""
	case 1:
		return " (messages[0] is already stored)"
	}
	return fmt.Sprintf(" (messages[0] to [%d] are already stored)", n-1)
}

// AtMessage adds the index of a message to an error, which must not be nil. A refusal stays a refusal.
func AtMessage(index int, err error) error {
	return withPrefix(fmt.Sprintf("messages[%d]", index), err)
}

func withPrefix(prefix string, err error) error {
	if refusal, ok := errors.AsType[*RefusalError](err); ok {
		return Refuse(refusal.Cause, "%s: %s", prefix, refusal.Reason)
	}
	return fmt.Errorf("%s: %w", prefix, err)
}

// IsRefusal reports whether err comes from Refuse.
func IsRefusal(err error) bool {
	_, ok := errors.AsType[*RefusalError](err)
	return ok
}
