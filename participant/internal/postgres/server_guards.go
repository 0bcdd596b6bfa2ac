package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// The server may become unsafe at any time, so every local transaction checks the server, as part of a statement that
// is sent anyway. Plain SQL cannot raise an error. A guard therefore reads a setting that does not exist, and whose
// name states the cause. A guard must be in a select list and not in a condition, because the planner evaluates
// conditions to make its estimates.
const (
	fsyncIsOff          = "assent.the_server_runs_with_fsync_off"
	tablesAreIncomplete = "assent.tables_are_incomplete"
)

var errNoFsync = errors.New("PostgreSQL runs with fsync=off: a vote could be lost in a power failure; " +
	"set fsync = on in postgresql.conf and reload")

// FailedGuard returns the cause if err comes from one of these guards, and otherwise nil.
func FailedGuard(err error) error {
	switch message := ServerMessage(err); {
	case SQLState(err) != undefinedObject:
	case strings.Contains(message, fsyncIsOff):
		return protocol.Unavailable(errNoFsync)
	case strings.Contains(message, tablesAreIncomplete):
		return store.ErrIncomplete
	}
	return nil
}

// ownTables names the tables that a participant may have. Not all of them need to exist.
var ownTables = slices.Sorted(maps.Keys(store.PrimaryKeys))

// isKey is an SQL condition on pg_index.
const isKey = `indisunique AND indisvalid`

// creation is the expression behind Dialect.ReadCreation.
const creation = `to_regclass('assent_watermark')::oid::text`

// hasIdentity returns an SQL condition that is NULL if the identity is missing.
func hasIdentity(b *backend.Backend) string {
	return inlineArgs(`(SELECT forgotten = ? FROM assent_watermark WHERE shards = ? AND shard = 0)`, b.Identity, store.IdentityRow)
}

// branchesGuard is the completeGuard for branches and actions.
func branchesGuard(b *backend.Backend) string { return completeGuard(isLoaded(b), ownTables...) }

// isLoaded returns an SQL condition that holds if the tables have the participant's identity, or were only emptied.
func isLoaded(b *backend.Backend) string {
	if b.AllowRecreatedTables {
		return `TRUE`
	}
	return `coalesce(` + hasIdentity(b) + `, ` + inlineArgs(creation+` = ?`, b.Creation) + `)`
}

// completeGuard returns an expression that fails unless the SQL condition in the argument loaded is true, and each of
// the tables that exists has its key.
func completeGuard(loaded string, tables ...string) string {
	oids := `to_regclass('` + strings.Join(tables, `'), to_regclass('`) + `')`
	// The subquery looks the names up once. A bare array would do that for every row of pg_index.
	list := `(SELECT ARRAY[` + oids + `])::oid[]`
	return `CASE WHEN NOT array_remove(ARRAY[` + oids + `]::oid[], NULL)
			<@ ARRAY(SELECT indrelid FROM pg_index WHERE indrelid = ANY (` + list + `) AND ` + isKey + `)
		OR ` + loaded + ` IS NOT TRUE
		THEN current_setting('` + tablesAreIncomplete + `') END`
}

// guards returns the select list that a local transaction must evaluate if a response depends on that transaction.
func guards(b *backend.Backend) string {
	return branchesGuard(b) + ", " + keepDurable
}

// quickGuards accepts exactly what guards accepts, but usually spares the server its scan of pg_index. A table's replica
// identity is a valid unique index, which the server has in its cache. If a table has none, branchesGuard decides.
//
// The lookup locks each table for a moment, so it must run under a short lock timeout, and only where guards can follow a failure.
func quickGuards(b *backend.Backend) string {
	conditions := []string{isLoaded(b)}
	for _, name := range ownTables {
		table := `to_regclass('` + name + `')`
		conditions = append(conditions, `(`+table+` IS NULL OR pg_get_replica_identity_index(`+table+`) IS NOT NULL)`)
	}
	return `CASE WHEN ` + strings.Join(conditions, ` AND `) + ` THEN NULL ELSE ` + branchesGuard(b) + ` END, ` + keepDurable
}

// Start makes every later local transaction begin with the guards.
func (d driver) Start(context.Context) error {
	d.B.DB.Guards = guards(d.B)
	return nil
}

func (d driver) CheckComplete(ctx context.Context, q store.Querier) error {
	return q.QueryRowContext(ctx, `SELECT `+branchesGuard(d.B)).Scan(new(sql.NullString))
}

func (d driver) CheckKeys(ctx context.Context) error {
	var table sql.NullString
	err := d.B.Pool.QueryRowContext(ctx, `SELECT min(name) FROM unnest(string_to_array($1, ',')) name
		WHERE to_regclass(name) IS NOT NULL AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = to_regclass(name) AND `+isKey+`)`,
		strings.Join(ownTables, ",")).Scan(&table)
	switch {
	case err != nil:
		return fmt.Errorf("look for the tables' keys: %w", err)
	case table.Valid:
		return store.MissingKey(table.String)
	}
	return nil
}
