package peer

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// A member is reached at whichever of its addresses responds, even after it moves.
func TestDialTriesEveryAddress(t *testing.T) {
	b := &book{at: map[string][]string{}}
	one, two, other := port(t, b, "n1@1", "c", nil), port(t, b, "n2@2", "c", nil), port(t, b, "n3@3", "c", nil)
	for _, p := range []*Port{one, two, other} {
		p.Serve()
	}
	unreachable, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	at := two.Addr().String()
	b.set("n2@2", unreachable, other.Addr().String())
	if _, err := one.Call(ctx, "n2@2", "echo", nil); err == nil || !errors.Is(one.DialError("n2@2"), ErrRefused) {
		t.Fatal(err, one.DialError("n2@2"))
	}
	b.set("n2@2", unreachable, other.Addr().String(), at)
	for {
		if _, err := one.Call(ctx, "n2@2", "echo", nil); err == nil {
			break
		} else if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
	if err := one.DialError("n2@2"); err != nil {
		t.Error(err)
	}
}

// When a member stops responding, its connections are closed together instead of timing out
// one by one. Those with their own deadline stay open. The member is reachable again once it
// responds.
func TestConnectionsToHungPeerAreClosed(t *testing.T) {
	b := &book{at: map[string][]string{}}
	one, two := port(t, b, "n1@1", "c", nil), port(t, b, "n2@2", "c", nil)
	two.Listener(0)
	one.Serve()
	two.Serve()
	links := serveproc.NewLinks()
	t.Cleanup(links.Close)
	at, err := links.Listen("n2", two.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b.set("n2@2", at)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := one.Call(ctx, "n2@2", "echo", nil); err != nil {
		t.Fatal(err)
	}
	dial := func() net.Conn {
		c, err := one.Dial("n2@2", 0, 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	idle, limited := dial(), dial()
	links.Set("n2", "n1", serveproc.Link{Held: true})
	if err := limited.SetReadDeadline(time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if _, err := idle.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the connection to a silent node is open: %v", err)
	}
	if err := limited.SetReadDeadline(time.Now()); err != nil {
		t.Errorf("a connection with its own deadline was closed early: %v", err)
	}
	links.Heal()
	for {
		if _, err := one.Call(ctx, "n2@2", "echo", nil); err == nil {
			break
		} else if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}
