package testkit

import (
	"cmp"
	"context"
	"testing"
	"time"
)

const (
	defaultTimeout = time.Minute
	firstPause     = time.Millisecond
	longestPause   = 10 * time.Millisecond
)

// Poller waits for a state. It checks at least once, and always on the caller's goroutine, so a check may end the test.
// It also works in a test's cleanup, and in virtual time.
//
// Most tests use the functions of the same names, which have the defaults.
type Poller struct {
	Timeout  time.Duration // the default is a minute
	Interval time.Duration // between checks; by default it grows from 1 to 10 ms
}

// Poll reports whether done returned true before the timeout. Use it if a failure needs a message of its own.
func (p Poller) Poll(done func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(p.Timeout, defaultTimeout))
	defer cancel()
	return poll(ctx, p.Interval, done)
}

// Await waits until done returns true. At the timeout it ends the test, and says what it waited for.
func (p Poller) Await(t testing.TB, what string, done func() bool) {
	t.Helper()
	if !p.Poll(done) {
		t.Fatalf("timed out waiting for: %s", what)
	}
}

// Eventually waits until check returns nil. At the timeout it ends the test with the last error.
func (p Poller) Eventually(t testing.TB, check func() error) {
	t.Helper()
	var err error
	if !p.Poll(func() bool {
		err = check()
		return err == nil
	}) {
		t.Fatalf("timed out: %v", err)
	}
}

// Poll is [Poller.Poll] with the defaults.
func Poll(done func() bool) bool { return Poller{}.Poll(done) }

// Await is [Poller.Await] with the defaults.
func Await(t testing.TB, what string, done func() bool) {
	t.Helper()
	Poller{}.Await(t, what, done)
}

// Eventually is [Poller.Eventually] with the defaults.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	Poller{}.Eventually(t, check)
}

// AwaitContext is like Await, but waits for as long as ctx lasts.
func AwaitContext(ctx context.Context, t testing.TB, what string, done func() bool) {
	t.Helper()
	if !poll(ctx, 0, done) {
		t.Fatalf("%v while waiting for: %s", ctx.Err(), what)
	}
}

// EventuallyContext is like Eventually, but waits for as long as ctx lasts.
func EventuallyContext(ctx context.Context, t testing.TB, check func() error) {
	t.Helper()
	var last error
	if !poll(ctx, 0, func() bool {
		err := check()
		if last == nil || ctx.Err() == nil { // a check that ctx cut short says nothing about the state
			last = err
		}
		return err == nil
	}) {
		t.Fatalf("%v: %v", ctx.Err(), last)
	}
}

func poll(ctx context.Context, interval time.Duration, done func() bool) bool {
	for pause := firstPause; !done(); pause = min(2*pause, longestPause) {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(cmp.Or(interval, pause)):
		}
	}
	return true
}
