package peer

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestChannelWaitsWhileTheQueueIsFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		stalled := newStream(&conn{port: &Port{}}, true, false) // it has no writer
		c, err := stalled.open(0)
		testkit.NoError(t, err)
		testkit.NoError(t, c.SetWriteDeadline(time.Now().Add(time.Second)))
		if n, err := c.Write(make([]byte, windowBytes)); n != 256<<10 || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("queued %d bytes, want 256 KiB and a timeout: %v", n, err)
		}
	})
}

func TestOnlyOneDialIsRetriedAtATime(t *testing.T) {
	from := port(t, &book{at: map[string][]string{}}, "n1@1", "c", nil)
	dial := func() {
		if _, err := from.Dial("n2@2", 0, patience); !errors.Is(err, ErrUnknownMember) {
			t.Errorf("got %v, want an unknown member", err)
		}
	}
	dial()
	from.link("n2@2").retryAt = time.Time{}
	retries := 0
	from.cfg.Addresses = func(string) []string {
		retries++
		if retries == 1 {
			dial() // while the first retry is in flight
		}
		return nil
	}
	dial()
	if retries != 1 {
		t.Errorf("%d retries, want 1", retries)
	}
}
