//go:build integration

package redis

import (
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func TestOutageIsReportedWithItsCause(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	f := openOn(t, server)
	c := f.prepare(transfer)
	names := func(cause string) func(error) bool {
		return func(err error) bool {
			got := participant.Diagnose(err)
			return errors.Is(got, participant.ErrUnavailable) && strings.Contains(got.Error(), cause)
		}
	}
	expect := func(cause string) {
		t.Helper()
		testkit.Await(t, cause, func() bool { // the first calls may find the pool's broken connections
			_, err := f.db.Status(t.Context(), c)
			return names(cause)(err)
		})
		f.expectAllCallsFail(c, names(cause))
	}
	f.do("CONFIG SET appendfsync everysec; CLIENT KILL TYPE normal")
	expect("appendfsync everysec")
	f.do("CONFIG SET appendfsync always requirepass hunter2; CLIENT KILL TYPE normal")
	expect("password")
	server.Kill()
	expect("connection refused")
}
