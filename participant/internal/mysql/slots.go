package mysql

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// On MariaDB a prepared branch keeps its connection. All connections of two databases can therefore be
// taken by transactions that are prepared in one database, and wait for a connection in the other. Two
// rules prevent that deadlock:
//
//   - The last free slot is reserved for transactions that are already prepared elsewhere. Such a transaction can then
//     complete, which frees a slot in each database.
//   - The first rule is not enough with three databases. So if no slot is free and only a decision can free one, a
//     prepare that would wait for a younger transaction votes no; see backend.Call.MustYield.

const (
	// slotStall is how long prepared branches must block a call before it stops waiting for a slot. Decisions that
	// depend on nothing else usually arrive sooner.
	slotStall = 100 * time.Millisecond
	// For slotCongestion after a stall, a transaction that has no prepared branch yet does not wait for a slot at all.
	slotCongestion = time.Second
)

var errSlotsPrepared = errors.New("prepared branches hold every database connection, " +
	"and waiting for one could deadlock with another database")

// xaSlots counts the XA transactions that have a connection.
type xaSlots struct {
	limit       int
	reserveLast bool

	mu      sync.Mutex
	used    int
	open    int           // how many of the used slots belong to open branches
	stalled time.Time     // when a call last found the slots stalled
	freed   chan struct{} // closed when a slot is freed; nil if no call has waited since
}

func (s *xaSlots) overloaded() error {
	return fmt.Errorf("%w: no connection is free for the branch; at most %d branches hold one each", protocol.ErrOverloaded, s.limit)
}

// endOpen records that a branch is no longer open. It still has its slot.
func (s *xaSlots) endOpen() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
}

func (s *xaSlots) free() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used--
	if s.freed != nil {
		close(s.freed)
		s.freed = nil
	}
}

// takeSlot waits until the branch may hold a connection. It does not wait while the slots are stalled, because the
// calls that can end the stall may be queued behind this one.
func (x *XA) takeSlot(ctx context.Context, c *backend.Call) error {
	freed, patience, err := x.trySlot(c)
	if freed == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, x.server.timeouts.Lock)
	defer cancel()
	for freed != nil {
		select {
		case <-freed:
		case <-time.After(patience):
		case <-ctx.Done():
			return x.slots.overloaded()
		}
		freed, patience, err = x.trySlot(c)
	}
	return err
}

// trySlot makes one attempt to take a slot. If freed is nil, the result is final: trySlot has either taken a slot or
// returned an error. Otherwise the caller tries again when freed is closed, or after patience has passed.
func (x *XA) trySlot(c *backend.Call) (freed <-chan struct{}, patience time.Duration, err error) {
	// Call newest before locking s.mu, because s.mu is elsewhere locked under the lock of x.Attached.
	prepared, youngest, attached := x.Attached.newest()
	// first is true if this call prepares a branch while no other branch of its transaction is prepared.
	first := c.Kind == outcome.Prepare && c.MayWait && !c.OnePhase
	s := &x.slots
	s.mu.Lock()
	defer s.mu.Unlock()
	// The last slot is not reserved if open branches have all the other slots, because they may keep those
	// slots for minutes.
	reserved := s.reserveLast && first && s.used > s.open
	if free := s.limit - s.used; free > 1 || free == 1 && !reserved {
		s.used++
		if c.Kind == outcome.Execute {
			s.open++
		}
		return nil, 0, nil
	}
	patience = slotStall
	if prepared > 0 && prepared+s.open >= s.used { // no running call is about to free a slot
		patience -= time.Since(attached)
		if patience <= 0 {
			s.stalled = time.Now()
			if c.MustYield(youngest) {
				return nil, 0, errSlotsPrepared
			}
			return nil, 0, s.overloaded()
		}
	}
	if first && time.Since(s.stalled) < slotCongestion {
		return nil, 0, s.overloaded()
	}
	if s.freed == nil {
		s.freed = make(chan struct{})
	}
	return s.freed, patience, nil
}
