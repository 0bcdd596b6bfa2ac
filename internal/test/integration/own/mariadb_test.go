//go:build integration

package own

import (
	"context"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
)

func TestMariaDBIsRejected(t *testing.T) {
	t.Setenv(mysqltest.InstallationVariable, "")
	s, server := &system{Coordinator: assenttest.Start(t)}, mysqltest.Start(t, mysqltest.Options{})
	name := server.Database(t)
	d := assent.OwnDatabase{Service: "shop-db", DB: server.Open(t, name), MySQL: true}
	wantError(t, d.Check(t.Context()), "use reservations")

	s.startAgent(t, d, server.DSN(name))
	err := s.firstResponse(t, d)
	wantError(t, err, "CANNOT_OWN")
	wantError(t, err, "on MariaDB, use reservations")
}

// firstResponse returns the result of an empty own branch, once the agent has registered.
func (s *system) firstResponse(t *testing.T, d assent.OwnDatabase) (err error) {
	poller.Await(t, "the agent has registered", func() bool {
		_, err = s.run(t, func(ctx context.Context, tx *assent.Tx) error { return tx.Own(ctx, d, statements()) })
		return err == nil || !strings.Contains(err.Error(), assent.ReasonUnknownService)
	})
	return err
}
