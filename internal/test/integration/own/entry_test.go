//go:build integration

package own

import (
	"context"
	"database/sql"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// countingConn counts the requests of a connection.
type countingConn struct {
	net.Conn
	requests *int
}

func (c countingConn) Write(request []byte) (int, error) {
	*c.requests++
	return c.Conn.Write(request)
}

func (s *system) postgresRoundTrips(t *testing.T) {
	requests := 0
	shop := s.shopWith(t, func(_ context.Context, config *pgx.ConnConfig) error {
		config.DefaultQueryExecMode = pgx.QueryExecModeExec // no statement needs a request to prepare it
		config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
			return countingConn{conn, &requests}, err
		}
		return nil
	})
	s.Service("counted")
	for steps := range 2 {
		_, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
			return tx.Own(ctx, shop, func(ctx context.Context, local *sql.Tx) error {
				requests = 0 // a new or idle connection has taken requests of its own
				for range steps {
					testkit.NoError(t, tx.Defer(ctx, "counted", 1))
				}
				return statements(`SELECT 1`)(ctx, local) // a step needs its marker only if a statement follows
			})
		})
		testkit.NoError(t, err)
		if want := steps + 3; requests != want { // each step's marker, the statement, the seal with the prepare, and ROLLBACK
			t.Errorf("with %d steps, got %d requests after the entry, want %d", steps, requests, want)
		}
	}
}

// A deferred constraint waits inside the request that also prepares.
func (s *system) abortDuringSeal(t *testing.T) {
	rival := testkit.Must(s.shop.DB.BeginTx(t.Context(), nil))
	defer func() { _ = rival.Rollback() }()
	testkit.Must(rival.Exec(insertOrder("sealing")))
	id := s.abortWhen(t, s.shop, statements(insertOrder("sealing")), func() (waiting bool) {
		const query = `SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'SET CONSTRAINTS%'`
		testkit.NoError(t, s.shop.DB.QueryRow(query).Scan(&waiting))
		return waiting
	})
	s.wantRows(t, id, "sealing", 0, 0)
}

func (s *system) outdatedFunctions(t *testing.T) {
	d := s.startDatabase(t, "outdated", `SELECT`)
	own := func(ctx context.Context, tx *assent.Tx) error { return tx.Own(ctx, d, statements()) }
	testkit.Must(d.DB.Exec(`DROP FUNCTION assent_v1.begin_own`)) // which outdated functions lack
	_, err := s.run(t, own)
	wantError(t, err, "upgrade and restart the database's agent")
	testkit.Must(d.DB.Exec(sdksql.PostgreSQL))
	_, err = s.run(t, own)
	testkit.NoError(t, err)
}
