package assent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// This file keeps the messages of ReserveFirst in commit order. At the submission, the call holds no row yet, so
// another call may still commit first. The messages therefore take their place in the queues of their order keys only
// after the function, while the local transaction holds its rows:
//
//	submit with order_later --> the function --> the order request --> the mark --> COMMIT

// order requests the place of the call's messages. The call may run its mark only if order succeeds.
func (l *firstCall) order(ctx context.Context) error {
	expiry := l.readyAt.Add(l.allowed)
	if !time.Now().Before(expiry) {
		return l.tooSlow(errors.New("no time is left to order the messages"))
	}
	within, cancel := context.WithDeadline(ctx, expiry)
	defer cancel()
	got, err := l.sendOrder(within)
	switch {
	case err != nil && ctx.Err() == nil && within.Err() != nil:
		message := fmt.Sprintf("the coordinator did not order the messages before the idle timeout or the timeout, which left the call %v: "+
			"check that every shard has a leader", l.allowed)
		return l.abortWith(ReasonIdleTimeout, message, errors.New(err.Error())) // as text: the caller's deadline has not passed
	case err != nil:
		return fmt.Errorf("order the messages: %w", beforeMark(err))
	case got.ID != l.id:
		return errUnexpectedResponse
	case !got.AwaitsLocalCommit:
		return fmt.Errorf("order the messages: the transaction is already %s", got.State)
	}
	return nil
}

func (l *firstCall) sendOrder(ctx context.Context) (*submitted, error) {
	path := submitPath + "/" + l.id + "/order"
	if l.c.failFast {
		fast := &fastRequest{c: l.c, id: l.id, path: path, body: struct{}{}, done: func(*submitted) bool { return true }}
		return fast.send(ctx)
	}
	got := new(submitted)
	return got, l.c.call(ctx, l.id, http.MethodPost, path, struct{}{}, got)
}
