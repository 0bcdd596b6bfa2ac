package listen

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// served starts a listener under the limit and returns a channel of its accepted connections.
func served(t *testing.T, l *Limit) (address string, accepted <-chan *Conn) {
	t.Helper()
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	limited, c, done := l.Listener(inner), make(chan *Conn, 100), make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := limited.Accept()
			if err != nil {
				return
			}
			c <- conn.(*Conn)
		}
	}()
	t.Cleanup(func() {
		_ = limited.Close()
		<-done
	})
	return inner.Addr().String(), c
}

func dial(t *testing.T, address string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// ended waits until the other side has closed a connection.
func ended(t *testing.T, c net.Conn) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(20 * time.Second))
	_, err := c.Read(make([]byte, 1))
	var n net.Error
	if err == nil || errors.As(err, &n) && n.Timeout() {
		t.Fatalf("the connection is open: %v", err)
	}
}

// At the limit, unused connections are evicted before idle ones. Busy connections are never
// evicted.
func TestUnusedConnectionsAreEvictedBeforeIdleOnes(t *testing.T) {
	var log bytes.Buffer
	l := New(Config{Name: "clients", Max: 3, Unused: time.Nanosecond, Idle: time.Nanosecond, Hint: "raise it", Logger: slog.New(slog.NewTextHandler(&log, nil))})
	first, accepted := served(t, l)
	second, others := served(t, l) // under the same limit

	busy := dial(t, first)
	b := <-accepted
	b.Begin()
	used := dial(t, second)
	u := <-others
	if _, err := used.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := u.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	unused := dial(t, first)
	<-accepted

	dial(t, second)
	n := <-others
	ended(t, unused)
	n.Begin()
	dial(t, first)
	(<-accepted).Begin()
	ended(t, used)

	waits := dial(t, second)
	select {
	case <-others:
		t.Fatal("a fourth connection was accepted while three are busy")
	case <-time.After(10 * time.Millisecond): // best effort: the dial may not have arrived yet
	}
	if got := l.Open(); got != 3 {
		t.Errorf("%d connections are open, want 3", got)
	}
	if _, err := b.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := busy.Read(make([]byte, 1)); err != nil {
		t.Errorf("a busy connection was closed: %v", err)
	}
	b.End()
	w := <-others
	if w.LocalAddr().String() != waits.RemoteAddr().String() || Of(w.RemoteAddr()) != w {
		t.Error("another connection was accepted")
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, `of=clients limit=3`) || !strings.Contains(got, "raise it") {
		t.Errorf("logged:\n%s", got)
	}
}

// A new connection is not evicted during its grace period. The next one waits until a slot is
// free.
func TestNewConnectionHasGracePeriod(t *testing.T) {
	l := New(Config{Max: 1, Unused: time.Hour})
	address, accepted := served(t, l)
	dial(t, address)
	c := <-accepted
	closed := make(chan struct{})
	c.AfterClose(func() { close(closed) })
	dial(t, address)
	_ = c.Close()
	<-closed
	<-accepted
	dial(t, address) // waits until the listener closes
}
