package sqlagent

import (
	"bytes"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestFailingExpiryIsLoggedOnceAndBacksOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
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

type unreachableServer struct{ driver.Connector }

func (unreachableServer) Connect(context.Context) (driver.Conn, error) {
	return nil, errors.New("the server is down")
}

func TestFailingCheckOfCountersWarnsOnceAMinute(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var logged bytes.Buffer
		e := &Expiry{dialect: change.MySQL, count: 1, log: slog.New(slog.NewTextHandler(&logged, nil))}
		e.table.DB = sql.OpenDB(unreachableServer{})
		defer e.table.DB.Close()
		for range 90 {
			e.checkCountersIfDue(t.Context())
			time.Sleep(time.Second)
		}
		if n := strings.Count(logged.String(), "the server is down"); n != 2 {
			t.Errorf("the error is logged %d times in 90 s: %s", n, &logged)
		}
	})
}
