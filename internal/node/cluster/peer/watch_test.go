package peer

import (
	"context"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

func TestPeerIsDownOnlyWhenConnectionsAreRefused(t *testing.T) {
	b := &book{at: map[string][]string{}}
	one, two := port(t, b, "n1@1", "c", nil), port(t, b, "n2@2", "c", nil)
	one.Serve()
	two.Serve()
	links := serveproc.NewLinks()
	t.Cleanup(links.Close)
	at, err := links.Listen("n2", two.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b.set("n2@2", at)
	disconnected := make(chan string, 16)
	one.OnDisconnect(func(member string) { disconnected <- member })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if one.Down(ctx, "n2@2") {
		t.Error("a member that was never reached is down")
	}
	if _, err := one.Call(ctx, "n2@2", "echo", nil); err != nil {
		t.Fatal(err)
	}
	if one.Down(ctx, "n2@2") {
		t.Error("a member that responds is down")
	}
	links.Set("n2", "n1", serveproc.Link{Held: true})
	short, stop := context.WithTimeout(ctx, 50*time.Millisecond)
	defer stop()
	if one.Down(short, "n2@2") {
		t.Error("a silent member is down")
	}
	links.Heal()
	if len(disconnected) > 0 {
		t.Error("a probe was reported as a disconnect")
	}

	two.Close()
	select {
	case member := <-disconnected:
		if member != "n2@2" {
			t.Errorf("%s disconnected", member)
		}
	case <-ctx.Done():
		t.Fatal("no disconnect was reported")
	}
	if one.Down(ctx, "n2@2") {
		t.Error("a member behind a proxy that hangs up is down")
	}
	links.Close()
	if !one.Down(ctx, "n2@2") {
		t.Error("a member whose address refuses connections is not down")
	}
}
