// Package funcctx has the context through which the Go client stops an application's function.
package funcctx

import (
	"context"
	"runtime"
	"sync"
	"unsafe"
	"weak"
)

// Context is like the result of context.WithCancel, but need not be canceled to be freed. Programs may use a
// function's context after it has returned, for example to read the body of a response. With context.WithCancel, we
// would either break such programs, or add a child to a long-lived parent for every transaction.
//
// It stays linked to its parent for as long as its channel is reachable, because a waiter may hold nothing else.
type Context struct {
	context.Context //nolint:containedctx // the parent

	done  chan struct{}
	ended context.Context //nolint:containedctx // its cause is the result of Err
	End   func(error)     // ends the context; the parent holds End, so End must not keep done reachable
}

// New returns a context that ends with parent, or when End is called.
func New(parent context.Context) *Context {
	done := make(chan struct{})
	weakDone := weak.Make(addressOf(done))
	closeDone := sync.OnceFunc(func() {
		if address := weakDone.Value(); address != nil {
			close(channelAt(address))
		}
	})
	ended, cancel := context.WithCancelCause(context.Background())
	end := func(err error) {
		cancel(err)
		closeDone()
	}
	if parent.Done() != nil {
		unlink := context.AfterFunc(parent, func() { end(parent.Err()) })
		cleanup := runtime.AddCleanup(addressOf(done), func(unlink func() bool) { unlink() }, unlink)
		context.AfterFunc(ended, func() { // a value of the parent may refer to done, and then the cleanup would never run
			cleanup.Stop()
			unlink()
		})
	}
	return &Context{Context: parent, done: done, ended: ended, End: end}
}

// A channel is a pointer to a heap object, but weak.Make and runtime.AddCleanup accept only pointer types.
func addressOf(c chan struct{}) *byte { return *(**byte)(unsafe.Pointer(&c)) }
func channelAt(p *byte) chan struct{} { return *(*chan struct{})(unsafe.Pointer(&p)) }

// Done implements context.Context.
func (c *Context) Done() <-chan struct{} {
	_ = c.Err() // closes done if the parent has just ended
	return c.done
}

// Err implements context.Context.
func (c *Context) Err() error {
	if err := c.Context.Err(); err != nil || c.ended.Err() != nil {
		c.End(err) // the link follows the parent only after a delay
	}
	return context.Cause(c.ended)
}

// AfterFunc saves package context a goroutine for each derived context.
func (c *Context) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(c.ended, f)
}
