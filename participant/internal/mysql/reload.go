package mysql

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/participant/internal/store"
)

// A dump that is loaded over existing tables replaces the tables one after the other, in alphabetical order. Assent's
// tables are complete early. A branch could then change an application's table that is about to be replaced. The change
// would be lost, while the branch's outcome row would stay.
//
// The table assent_cluster reveals such a load. It is loaded before assent_outcome, and its only row is written once:
//
//	                          server    create_time   update_time
//	a restart, TRUNCATE       the same  the same
//	a failover                another
//	OPTIMIZE or ALTER TABLE   the same  new           NULL, or older
//	a dump                    the same  new           as new
//
// The load has ended once the last table in alphabetical order also has a new create_time.

const (
	serverName      = `HEX(CONCAT_WS(' ', @@hostname, @@port, @@server_id))`
	ownSchemaTables = ` FROM information_schema.tables WHERE table_schema = DATABASE()`
	clusterTable    = ownSchemaTables + ` AND table_name = 'assent_cluster'`
	createdAt       = `CAST(coalesce(max(UNIX_TIMESTAMP(create_time)), 0) AS SIGNED)`

	// A dump inserts the row of assent_cluster within fillSeconds of the table's creation. A later write does not come
	// from a dump, but binds the database to a cluster.
	fillSeconds = 5
	// Within lockSeconds of creating its last table, a dump has locked that table. The lock keeps branches out until
	// the table is full.
	lockSeconds = 2

	// Looking a table up in information_schema is too slow to do in every transaction, above all on MySQL, so lookups
	// are at least this far apart. Each interval is shorter than the time that the server needs to replace Assent's
	// other tables.
	mariaDBLookupInterval = 2 * time.Millisecond
	mySQLLookupInterval   = 20 * time.Millisecond
)

// tableVersion identifies one creation of assent_cluster.
type tableVersion struct {
	server  string
	created int64
}

// reloadGuard makes transactions fail while a dump is being loaded over the existing tables. The guard notices no load
// until start has been called.
type reloadGuard struct {
	interval time.Duration
	accepted atomic.Pointer[tableVersion]
	changed  atomic.Bool // another version has been seen, so every transaction looks the table up

	// The times of the latest lookup by a single transaction and by a group. They are separate because the calls of a
	// failed group are retried one by one, and must then look the table up again.
	byTransaction, byGroup atomic.Pointer[time.Time]
}

func (r *reloadGuard) start(ctx context.Context, q store.Querier, mariaDB bool) error {
	r.interval = mySQLLookupInterval
	if mariaDB {
		r.interval = mariaDBLookupInterval
	}
	version, _, err := readVersion(ctx, q)
	if err == nil {
		r.accepted.Store(&version)
	}
	return err
}

// condition returns the SQL condition under which check must be called.
func (r *reloadGuard) condition() string {
	v := r.accepted.Load()
	if v == nil {
		return `FALSE`
	}
	const created = `coalesce((SELECT UNIX_TIMESTAMP(create_time)` + clusterTable + ` LIMIT 1), 0)` // cheaper than createdAt's aggregate
	const other = `(` + serverName + ` <> '%s' OR ` + created + ` <> %d)`
	return fmt.Sprintf(`EXISTS (SELECT 1 FROM assent_cluster) AND `+other, v.server, v.created)
}

// conditionIfDue is like condition, but returns FALSE if the latest lookup is recent. The returned condition is also
// false on any server other than the accepted one, so that a failover fails no call. The next listing accepts the new
// server's version of the table.
func (r *reloadGuard) conditionIfDue(latest *atomic.Pointer[time.Time]) string {
	if at := latest.Load(); at != nil && time.Since(*at) < r.interval && !r.changed.Load() {
		return `FALSE`
	}
	v := r.accepted.Load()
	if v == nil {
		return `FALSE`
	}
	latest.Store(new(time.Now()))
	return serverName + ` = '` + v.server + `' AND ` + r.condition()
}

// check fails while a dump is loading, and otherwise accepts the table's current version.
func (r *reloadGuard) check(ctx context.Context, q store.Querier) error {
	r.changed.Store(true)
	version, filled, err := readVersion(ctx, q)
	if err != nil {
		return err
	}
	if old := r.accepted.Load(); filled && version.server == old.server && version.created != old.created {
		if err := checkLastTable(ctx, q, version.created); err != nil {
			return err
		}
	}
	r.accepted.Store(&version)
	r.changed.Store(false)
	return nil
}

// readVersion returns the current version of assent_cluster. filled is true if the table got its row right after the
// table's creation, as it does from a dump.
func readVersion(ctx context.Context, q store.Querier) (v tableVersion, filled bool, err error) {
	const query = `SELECT ` + serverName + `, ` + createdAt + `, coalesce(max(TIMESTAMPDIFF(SECOND, create_time, update_time)), -1)`
	var writtenAfter int64
	if err := q.QueryRowContext(ctx, query+clusterTable).Scan(&v.server, &v.created, &writtenAfter); err != nil {
		return v, false, fmt.Errorf("look up assent_cluster: %w", err)
	}
	return v, writtenAfter >= 0 && writtenAfter <= fillSeconds, nil
}

// checkLastTable fails unless the load that began at the given time has replaced the last table. It takes two queries,
// because MariaDB opens every table whose times are selected.
func checkLastTable(ctx context.Context, q store.Querier, began int64) error {
	var table string
	var created, now int64
	// A dump orders the names by their bytes. MariaDB's collation would put user_roles after users.
	const last = ` AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY CAST(table_name AS BINARY) DESC LIMIT 1`
	err := q.QueryRowContext(ctx, `SELECT table_name`+ownSchemaTables+last).Scan(&table)
	if err == nil {
		err = q.QueryRowContext(ctx, `SELECT `+createdAt+`, UNIX_TIMESTAMP()`+ownSchemaTables+` AND table_name = ?`, table).
			Scan(&created, &now)
	}
	switch {
	case err != nil:
		return fmt.Errorf("look up the last table: %w", err)
	case created < began, now < created+lockSeconds:
		return store.StillLoading(table)
	}
	return nil
}
