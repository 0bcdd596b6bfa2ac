package peer

import (
	"bytes"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/wiretest"
)

// TestWireFormatIsPinned pins the format of the handshake between nodes.
func TestWireFormatIsPinned(t *testing.T) {
	wiretest.Check(t, map[string]any{
		"hello": wiretest.Fill[hello](), "answer": wiretest.Fill[helloResponse](),
		"names":           map[string]string{"greeting": magic, "raft": kindRaft, "call": kindCall, "calls": serviceName, "ping": pingCall, "stream": kindStream},
		"stream":          map[string]int{"version": streamVersion, "window": windowBytes, "silence_ms": int(silenceTimeout.Milliseconds())},
		"frame.open":      wiretest.Binary(frame{frameOpen, 1, 7, nil}.append(nil)),
		"frame.data":      wiretest.Binary(frame{frameData, 0x01020304, 0x05060708, []byte("data")}.append(nil)),
		"frame.credit":    wiretest.Binary(frame{frameCredit, 1, 4, nil}.append(nil)),
		"frame.close":     wiretest.Binary(frame{frameClose, 1, 0, []byte("why")}.append(nil)),
		"frame.message":   wiretest.Binary(frame{frameMessage, 0, 0, []byte("message")}.append(nil)),
		"frame.keepalive": wiretest.Binary(frame{kind: frameKeepalive}.append(nil)),
	})
	var frame bytes.Buffer
	if err := writeFrame(&frame, helloResponse{Cluster: "c", Member: "n1@1"}); err != nil {
		t.Fatal(err)
	}
	if want := magic + "\x00\x00\x00\x1f" + `{"cluster":"c","member":"n1@1"}`; frame.String() != want {
		t.Errorf("%q, not %q", frame.String(), want)
	}
}
