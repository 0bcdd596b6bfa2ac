package assent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"time"
)

// This file ends the local transaction of a function that still runs when its call can no longer commit. The function
// would otherwise keep its connection and its row locks. It runs on the caller's goroutine, so the call must wait for it.

// stopGrace is how long such a function may take to end by itself, which saves its connection.
const stopGrace = time.Second

var errStopped = errors.New("the local transaction was rolled back while the function ran")

// callUntil calls f, and stops it if it still runs stopGrace after expiry or the end of ctx. A zero expiry means none.
func (l *localCall) callUntil(ctx context.Context, expiry time.Time, f func(context.Context) error) (stopped bool, err error) {
	var limit context.Context
	var cancel func()
	if expiry.IsZero() {
		limit, cancel = context.WithCancel(ctx)
	} else {
		limit, cancel = context.WithDeadline(ctx, expiry)
	}
	defer cancel()
	inside := newFunctionContext(ctx)
	returned, result := make(chan struct{}), make(chan bool)
	unwatch := context.AfterFunc(limit, func() {
		select {
		case <-returned:
			result <- false
		case <-time.After(stopGrace):
			inside.end(context.Canceled)
			l.interrupt()
			result <- true
		}
	})
	defer func() { // also if f panics: the interruption must not reach the connection's next user
		close(returned)
		stopped = !unwatch() && <-result
	}()
	return false, f(inside)
}

// tooSlow returns the error of a function that has outlasted the allowed time.
func (l *localCall) tooSlow(cause error) error {
	return l.abortWith(ReasonIdleTimeout, fmt.Sprintf("the function ended after the idle timeout or the timeout, which left it %v: "+
		"shorten the function, or raise IdleTimeout and Submission.Timeout", l.allowed), cause)
}

// interrupt does not call LocalTx.Rollback, which need not be safe while the function runs.
func (l *localCall) interrupt() {
	if l.cancelBegin != nil {
		l.cancelBegin()
	}
	if l.local.interrupt != nil {
		l.local.interrupt()
	}
}

// closePgxSocket is the only way to end a pgx.Tx that another goroutine uses. The pool later discards the connection.
func closePgxSocket(tx any) {
	value := reflect.ValueOf(tx)
	for _, name := range []string{"Conn", "PgConn", "Conn"} {
		method := value.MethodByName(name)
		if !method.IsValid() || method.Type().NumIn() != 0 || method.Type().NumOut() != 1 {
			return
		}
		if value = method.Call(nil)[0]; value.IsZero() {
			return
		}
	}
	if socket, ok := reflect.TypeAssert[net.Conn](value); ok {
		_ = socket.Close() // it may be closed already
	}
}
