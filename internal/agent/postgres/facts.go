package postgres

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// FactsSchema creates the tables of sqlagent.FactTables, unless they exist, and shares them with the roles of other agents.
//
//go:embed facts.sql
var FactsSchema string

// factsState uses no name that the server must resolve, which would fail without USAGE on the schema. Beside a
// publication of all tables, the agent creates nothing: a new table would stop the subscribers that lack it.
const factsState = `SELECT count(c.oid) = 2,
		coalesce(bool_and(has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
			AND has_table_privilege(c.oid, 'INSERT') AND has_table_privilege(c.oid, 'DELETE')), false),
		coalesce(bool_and(has_schema_privilege(n.oid, 'CREATE')), has_database_privilege(current_database(), 'CREATE'))
			AND NOT EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables),
		coalesce(bool_or(pg_has_role(c.relowner, 'USAGE') AND EXISTS (
			SELECT FROM pg_catalog.pg_class o, aclexplode(coalesce(o.relacl, acldefault('r', o.relowner))) a
			WHERE o.oid = to_regclass('assent_outcome') AND a.privilege_type = 'INSERT'
				AND NOT has_table_privilege(a.grantee, c.oid, 'INSERT'))), false)
	FROM pg_catalog.pg_namespace n LEFT JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname IN ('fact', 'incident')
	WHERE n.nspname = 'assent_change'`

func factTables(db *sql.DB) sqlagent.FactTables {
	return sqlagent.FactTables{DB: db, Holds: holdTable(db), Usable: func(ctx context.Context, create bool) (bool, error) {
		var exist, granted, mayCreate, mustShare bool
		err := db.QueryRowContext(ctx, factsState).Scan(&exist, &granted, &mayCreate, &mustShare)
		if hasWork := exist && mustShare || !exist && mayCreate; err != nil || !create || !hasWork {
			return exist && granted, err
		}
		if _, err := db.ExecContext(ctx, FactsSchema); isInconclusive(err) { // otherwise the state shows the failure
			return false, err
		}
		err = db.QueryRowContext(ctx, factsState).Scan(&exist, &granted, &mayCreate, &mustShare)
		return exist && granted, err
	}}
}

// ExposedOperations is included in the listing of prepared branches.
func (d *database) ExposedOperations() map[string]string { return d.catalog.ExposedOperations() }

// Incidents is included there too.
func (d *database) Incidents() map[string]string { return d.catalog.Incidents() }
