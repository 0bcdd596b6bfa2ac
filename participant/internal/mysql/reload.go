package mysql

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/participant/internal/store"
)

// A dump that is loaded over existing tables replaces one after the other, in alphabetical order. Assent's are complete
// early, so a branch could then change a table that is about to be replaced, and keep its outcome row.
//
// assent_cluster shows such a load. It precedes assent_outcome, and its only row is written once:
//
//	                          server    create_time   update_time
//	a restart, TRUNCATE       the same  the same
//	a failover                another
//	OPTIMIZE or ALTER TABLE   the same  new           NULL, or older
//	a dump                    the same  new           as new
//
// The load has ended once the last table is new too.

const (
	serverName      = `HEX(CONCAT_WS(' ', @@hostname, @@port, @@server_id))`
	ownSchemaTables = ` FROM information_schema.tables WHERE table_schema = DATABASE()`
	clusterTable    = ownSchemaTables + ` AND table_name = 'assent_cluster'`
	createdAt       = `CAST(coalesce(max(UNIX_TIMESTAMP(create_time)), 0) AS SIGNED)`

	// A dump inserts the row within fillSeconds of the table's creation. A later write is a binding.
	fillSeconds = 5
	// A dump has locked its last table after lockSeconds, and so keeps branches out until that is full.
	lockSeconds = 2

	// Looking a table up is too slow for every transaction, above all on MySQL. These intervals are below the time that each
	// server needs to replace Assent's other tables.
	mariaDBLookupInterval = 2 * time.Millisecond
	mySQLLookupInterval   = 20 * time.Millisecond
)

// tableVersion identifies one creation of assent_cluster.
type tableVersion struct {
	server  string
	created int64
}

// reloadGuard keeps transactions out of such a load. Until it is started, it notices none.
type reloadGuard struct {
	interval time.Duration
	accepted atomic.Pointer[tableVersion]
	changed  atomic.Bool // another version has been seen, so every transaction looks

	// The times of the latest lookups. The calls of a failed group run alone, and must then look again.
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
	const other = `(` + serverName + ` <> '%s' OR (SELECT ` + createdAt + clusterTable + `) <> %d)`
	return fmt.Sprintf(`EXISTS (SELECT 1 FROM assent_cluster) AND `+other, v.server, v.created)
}

// conditionIfDue is condition, unless the latest lookup is recent. It is false on another server, so that a failover fails
// no call. The next listing accepts that server's version.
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

// readVersion also reports whether the table got its row right after its creation.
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
