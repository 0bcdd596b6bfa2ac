//go:build deep

package serveproc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// echo starts a TCP echo server.
func echo(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(c, c)
				_ = c.Close()
			}()
		}
	}()
	return l.Addr().String()
}

// dial connects as a node and completes the handshake.
func dial(t *testing.T, address, from string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	hello := fmt.Sprintf(`{"cluster":"c","from":"%s@0123abcd","to":"","kind":"call"}`, from)
	handshake := binary.BigEndian.AppendUint32([]byte("assent-peer-1\n"), uint32(len(hello)))
	if _, err := c.Write(append(handshake, hello...)); err != nil {
		t.Fatal(err)
	}
	_ = c.SetReadDeadline(time.Now().Add(5 * time.Second))
	if _, err := io.ReadFull(c, make([]byte, len(handshake)+len(hello))); err != nil {
		t.Fatal("the handshake was not relayed: ", err)
	}
	return c
}

// says sends a byte and reports whether it is echoed in time.
func says(t *testing.T, c net.Conn, within time.Duration) bool {
	t.Helper()
	if _, err := c.Write([]byte{1}); err != nil {
		return false
	}
	return hears(c, within)
}

func hears(c net.Conn, within time.Duration) bool {
	_ = c.SetReadDeadline(time.Now().Add(within))
	_, err := io.ReadFull(c, make([]byte, 1))
	return err == nil
}

func TestLinksCanBeHeldDelayedAndCut(t *testing.T) {
	links := NewLinks()
	defer links.Close()
	address, err := links.Listen("b", echo(t))
	if err != nil {
		t.Fatal(err)
	}
	const soon, never = 5 * time.Second, 50 * time.Millisecond
	a, z := dial(t, address, "a"), dial(t, address, "z")
	for _, held := range [][2]string{{"a", "b"}, {"b", "a"}} { // holding either direction blocks the echo
		links.Set(held[0], held[1], Link{Held: true})
		if says(t, a, never) {
			t.Fatalf("a byte passed though %v is held", held)
		}
		if !says(t, z, soon) {
			t.Fatal("an unrelated link is also held")
		}
		links.Heal()
		if !hears(a, soon) {
			t.Fatal("the held byte was not delivered after the release")
		}
	}
	links.Set("b", "a", Link{Delay: 100 * time.Millisecond})
	if start := time.Now(); !says(t, a, soon) || time.Since(start) < 100*time.Millisecond {
		t.Fatalf("a slow link took %v", time.Since(start))
	}
	links.Set("b", "a", Link{Cut: true})
	if says(t, a, soon) || !says(t, z, soon) {
		t.Fatal("the wrong connection was cut")
	}
	links.Heal()
	if !says(t, dial(t, address, "a"), soon) {
		t.Fatal("no connection after the cut")
	}
	links.refuse("b")
	if _, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("a dial to a dead node returned %v", err)
	}
	if err := links.accept("b"); err != nil || !says(t, dial(t, address, "a"), soon) {
		t.Fatal("no connection after the restart: ", err)
	}
}
