package postgres

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// FactsSchema creates the tables of sqlagent.FactTables, unless they exist.
//
//go:embed facts.sql
var FactsSchema string

// factsState uses no name that the server must resolve, which would fail without USAGE on the schema. Beside a
// publication of all tables, the agent creates nothing: a new table would stop the subscribers that lack it.
const factsState = `SELECT count(c.oid) = 2,
		coalesce(bool_and(has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
			AND has_table_privilege(c.oid, 'INSERT') AND has_table_privilege(c.oid, 'DELETE')), false),
		coalesce(bool_and(has_schema_privilege(n.oid, 'CREATE')), has_database_privilege(current_database(), 'CREATE'))
			AND NOT EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables)
	FROM pg_catalog.pg_namespace n LEFT JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname IN ('fact', 'incident')
	WHERE n.nspname = 'assent_change'`

func factTables(db *sql.DB) sqlagent.FactTables {
	return sqlagent.FactTables{DB: db, Usable: func(ctx context.Context, create bool) (bool, error) {
		var exist, granted, mayCreate bool
		err := db.QueryRowContext(ctx, factsState).Scan(&exist, &granted, &mayCreate)
		if err != nil || exist || !create || !mayCreate {
			return exist && granted, err
		}
		if _, err := db.ExecContext(ctx, FactsSchema); isInconclusive(err) { // otherwise the state shows the failure
			return false, err
		}
		err = db.QueryRowContext(ctx, factsState).Scan(&exist, &granted, &mayCreate)
		return exist && granted, err
	}}
}

// ExposedOperations is included in the listing of prepared branches.
func (d *database) ExposedOperations() map[string]string { return d.catalog.ExposedOperations() }

// Incidents is included there too.
func (d *database) Incidents() map[string]string { return d.catalog.Incidents() }
