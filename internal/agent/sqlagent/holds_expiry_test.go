package sqlagent

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestFailingExpiryIsLoggedOnceAndBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged bytes.Buffer
		attempts := 0
		e := &Expiry{interval: expiryInterval, log: slog.New(slog.NewTextHandler(&logged, nil))}
		e.table.State = func(context.Context, bool) (TableState, error) {
			attempts++
			return TableUnusable, errors.New("the server is down")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		e.run(ctx, MySQL)
		// The pauses stay below the five seconds in which a hold is returned.
		if attempts < 13 || attempts > 20 {
			t.Errorf("%d attempts in a minute", attempts)
		}
		if n := strings.Count(logged.String(), "the server is down"); n != 1 {
			t.Errorf("the error is logged %d times: %s", n, &logged)
		}
	})
}
