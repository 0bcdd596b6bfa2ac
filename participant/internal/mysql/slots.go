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

// On MariaDB a prepared branch keeps its connection, so two databases can fill up with halves of different
// transactions that each wait for a connection in the other one. Two rules prevent that:
//
//   - The last free slot is reserved for transactions that are already prepared elsewhere. Those can complete,
//     which frees a slot in each database.
//   - That is not enough with three databases. Once no slot is free and none will be without a decision, a prepare
//     that would wait for a younger transaction votes no; see backend.Call.MustYield.

const (
	// slotStall is how long prepared branches must block a call before it stops waiting for a slot. Decisions that
	// depend on nothing else usually arrive sooner.
	slotStall = 100 * time.Millisecond
	// slotCongestion is how long after a stall transactions that are prepared nowhere do not wait at all.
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

// trySlot takes a slot or fails, unless it returns a channel. The caller then tries again when that is closed, or
// after patience.
func (x *XA) trySlot(c *backend.Call) (freed <-chan struct{}, patience time.Duration, err error) {
	prepared, youngest, attached := x.Attached.newest() // before s.mu, which is taken under the lock of x.Attached
	// A first branch will be prepared, and no other branch of its transaction is yet.
	first := c.Kind == outcome.Prepare && c.MayWait && !c.OnePhase
	s := &x.slots
	s.mu.Lock()
	defer s.mu.Unlock()
	// Open branches may stay for minutes, so the only slot that they leave is not reserved.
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
