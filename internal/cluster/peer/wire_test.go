package peer

import (
	"bytes"
	"testing"

	"github.com/assent-tx/assent/internal/test/wiretest"
)

// TestWire pins how connections between nodes begin.
func TestWire(t *testing.T) {
	wiretest.Check(t, map[string]any{
		"hello": wiretest.Fill[hello](), "answer": wiretest.Fill[helloResponse](),
		"names": map[string]string{"greeting": magic, "raft": kindRaft, "call": kindCall, "calls": serviceName, "ping": pingCall},
	})
	var frame bytes.Buffer
	if err := writeFrame(&frame, helloResponse{Cluster: "c", Member: "n1@1"}); err != nil {
		t.Fatal(err)
	}
	if want := magic + "\x00\x00\x00\x1f" + `{"cluster":"c","member":"n1@1"}`; frame.String() != want {
		t.Errorf("%q, not %q", frame.String(), want)
	}
}
