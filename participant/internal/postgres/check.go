package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/participant/internal/store"
)

const oldestVersion = 130000 // the first version with pg_current_xact_id

// CheckServer rejects a server that could lose votes.
func (d driver) CheckServer(ctx context.Context) error {
	var version int
	var versionText, fsync, synchronousCommit, readOnly string
	var standby bool
	err := d.B.Pool.QueryRowContext(ctx,
		`SELECT current_setting('server_version_num')::int, current_setting('server_version'), pg_is_in_recovery(),
		current_setting('fsync'), current_setting('synchronous_commit'), current_setting('default_transaction_read_only')`).
		Scan(&version, &versionText, &standby, &fsync, &synchronousCommit, &readOnly)
	switch {
	case err != nil:
		return fmt.Errorf("query PostgreSQL settings: %w", err)
	case version < oldestVersion:
		return fmt.Errorf("PostgreSQL %s is too old: 13 or later is required", versionText)
	case standby:
		return ErrStandby
	case fsync != "on":
		return errNoFsync
	case synchronousCommit == "off":
		return errors.New("PostgreSQL has synchronous_commit=off for this role and database: a vote could be lost in a power failure; " +
			"set it to on (ALTER ROLE … SET synchronous_commit = on, or in the DSN)")
	case readOnly != "off":
		return fmt.Errorf("PostgreSQL has default_transaction_read_only=on for this role and database: %w", ErrStandby)
	}
	d.warnOfEncoding(ctx)
	return nil
}

func (d *preparedDriver) CheckServer(ctx context.Context) error {
	if err := d.driver.CheckServer(ctx); err != nil || d.B.Reservations.Only {
		return err
	}
	db := d.B.Pool
	var slots int
	if err := db.QueryRowContext(ctx, `SELECT current_setting('max_prepared_transactions')::int`).Scan(&slots); err != nil {
		return fmt.Errorf("query PostgreSQL for max_prepared_transactions: %w", err)
	}
	if slots == 0 {
		return errors.New("PostgreSQL has max_prepared_transactions = 0: set it to the number of branches that may be open at once, " +
			"for example ALTER SYSTEM SET max_prepared_transactions = 100, and restart the server")
	}
	res, err := db.ExecContext(ctx, `SELECT 1; SELECT 1 UNION ALL SELECT 2`)
	if err == nil {
		var rows int64
		if rows, err = res.RowsAffected(); err == nil && rows != 2 {
			err = fmt.Errorf("%d rows, want 2", rows)
		}
	}
	if err != nil {
		return fmt.Errorf(
			"the driver does not support multiple statements in one Exec: use github.com/jackc/pgx/v5/stdlib or github.com/lib/pq: %w", err)
	}
	return nil
}

// warnOfEncoding warns about a client_encoding other than UTF-8. Go sends UTF-8, but the server trusts
// the session's setting.
func (d driver) warnOfEncoding(ctx context.Context) {
	var encoding string
	err := d.B.Pool.QueryRowContext(ctx, `SELECT current_setting('client_encoding')`).Scan(&encoding)
	if err == nil && encoding != "UTF8" && encoding != "SQL_ASCII" { // SQL_ASCII does no conversion
		d.B.Log.Warn("the database interprets this service's text as " + encoding +
			", but it is UTF-8: non-ASCII characters will be corrupted; add client_encoding=UTF8 to the DSN")
	}
}

// checkNothingPrepared rejects the PostgreSQL dialect while the database still has branches prepared by
// PostgreSQLPrepared, which would be reported as unknown.
func checkNothingPrepared(ctx context.Context, db store.Querier) error {
	n, err := countPrepared(ctx, db)
	if n > 0 {
		return fmt.Errorf("%d branches are prepared in this database by PostgreSQLPrepared: run the service with it until they have ended", n)
	}
	return err
}

// checkNothingReservedAtFirst runs store.CheckNothingReserved only if no branches are prepared. A prepared branch
// proves that the check has passed before. A VACUUM FULL of the outcome table waits for the prepared branches, and
// would block the check until they end.
func checkNothingReservedAtFirst(ctx context.Context, db store.Querier) error {
	if n, err := countPrepared(ctx, db); err != nil || n > 0 {
		return err
	}
	return store.CheckNothingReserved("PostgreSQL")(ctx, db)
}

// countPrepared counts the branches that PostgreSQLPrepared has prepared in the database.
func countPrepared(ctx context.Context, db store.Querier) (n int, err error) {
	if err := db.QueryRowContext(ctx, `SELECT count(*) FROM pg_prepared_xacts, assent_cluster
		WHERE database = current_database() AND starts_with(gid, 'assent:' || cluster || ':')`).Scan(&n); err != nil {
		return 0, fmt.Errorf("look for prepared transactions: %w", err)
	}
	return n, nil
}
