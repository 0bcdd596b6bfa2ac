package server

import (
	"context"
	"fmt"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// readDecidedBy copies decided_by and idle_timeout from a gRPC message to its REST body.
func readDecidedBy(m *assentv1.SubmitTransactionRequest, b *rest.SubmitBody) (err error) {
	b.IdleTimeout, err = duration(m.GetIdleTimeout(), "idle_timeout")
	by := m.GetDecidedBy()
	if err != nil || by == nil {
		return err
	}
	if err := noUnknown(by, "decided_by"); err != nil {
		return err
	}
	b.DecidedBy = &rest.DecidedByBody{Service: by.GetService(), FailFast: by.GetFailFast(), OrderLater: by.GetOrderLater()}
	b.DecidedBy.Locks, err = lockBodies(by.GetLocks(), "decided_by")
	return err
}

// addDecidedBy validates decided_by and the fields that depend on it, and adds them to s.
func (l *Limits) addDecidedBy(b *rest.SubmitBody, s *wire.Submission) error {
	switch {
	case b.DecidedBy == nil && b.IdleTimeout.Set:
		return reason.InField(reason.New(reason.InvalidField, `add "decided_by", or omit the field`,
			"this submission does not wait for its client"), "idle_timeout")
	case b.DecidedBy == nil:
		return nil
	case s.Wait == wire.WaitNone:
		return reason.InField(reason.New(reason.InvalidField, "omit it", `a submission with "decided_by" must wait for its mark`), "wait")
	}
	if err := wire.CheckServiceName(b.DecidedBy.Service); err != nil {
		return reason.InField(err, "decided_by.service")
	}
	idle, err := within(b.IdleTimeout, "idle_timeout", l.MinIdleTimeout, l.MaxTimeout)
	if err != nil {
		return err
	}
	s.DecidedBy = &wire.DecidedBy{
		Service: b.DecidedBy.Service, IdleTimeout: idle, FailFast: b.DecidedBy.FailFast, OrderLater: b.DecidedBy.OrderLater,
	}
	for i, body := range b.DecidedBy.Locks {
		declared, err := declaredLock(body, fmt.Sprintf("decided_by.locks[%d]", i))
		if err != nil {
			return err
		}
		s.DecidedBy.Locks = append(s.DecidedBy.Locks, declared)
	}
	return nil
}

func (s *Server) orderTransaction(ctx context.Context, p params, _ none) (wire.Transaction, error) {
	return s.coordinator.Order(ctx, p.id)
}

func (g *guard) Order(ctx context.Context, id string) (wire.Transaction, error) {
	c, err := g.allow(ctx, "OrderTransaction")
	if err != nil {
		return wire.Transaction{}, err
	}
	t, err := g.next.Order(c.own(ctx), id)
	return g.redact(c, t, err)
}
