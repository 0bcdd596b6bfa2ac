//go:build integration

package nats

import (
	"context"
	"errors"
	"testing"

	"github.com/nats-io/nats.go"
)

// A denied inbox both cancels a pending request and closes its connection. The library reports whichever it
// notices first.
func TestCallReportsWhyItsSessionWasClosed(t *testing.T) {
	for _, reported := range []error{context.Canceled, nats.ErrConnectionClosed} {
		var c client
		c.current.Store(&session{pending: map[*request]struct{}{}})
		err := c.call(t.Context(), "orders", func(_ context.Context, s *session) error {
			s.setDown(errInboxDenied)
			return reported
		})
		if !errors.Is(err, errInboxDenied) {
			t.Errorf("after %q: error = %v, want %v", reported, err, errInboxDenied)
		}
	}
}
