package postgres

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

var (
	//go:embed facts.sql
	createFacts string
	//go:embed holds.sql
	createHolds string
	//go:embed share.sql
	shareTables string
)

// ChangeSchema creates the tables of declared changes, unless they exist, and shares them with the roles of other agents.
var ChangeSchema = createFacts + createHolds + shareTables

// tablesState is the query of tableState. It uses no name that the server must resolve, which would fail without USAGE
// on the schema. If the database has a publication of all tables, the agent creates nothing: a new table would stop the
// subscribers that lack it.
const tablesState = `SELECT count(c.oid) = cardinality($1::text[]),
		coalesce(bool_and(has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
			AND has_table_privilege(c.oid, 'INSERT') AND has_table_privilege(c.oid, 'DELETE')
			AND (c.relname <> 'hold' OR has_table_privilege(c.oid, 'UPDATE'))), false),
		coalesce(bool_and(has_schema_privilege(n.oid, 'CREATE')), has_database_privilege(current_database(), 'CREATE'))
			AND NOT EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables),
		coalesce(bool_or(pg_has_role(c.relowner, 'USAGE') AND EXISTS (
			SELECT FROM pg_catalog.pg_class o, aclexplode(coalesce(o.relacl, acldefault('r', o.relowner))) a
			WHERE o.oid = to_regclass('assent_outcome') AND a.privilege_type = 'INSERT'
				AND NOT has_table_privilege(a.grantee, c.oid, 'INSERT'))), false)
	FROM pg_catalog.pg_namespace n LEFT JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = ANY ($1::text[])
	WHERE n.nspname = 'assent_change'`

// tableState looks up tables of the schema assent_change. names is an array in text form. If create is set, tableState
// first runs definition, provided that the tables are missing and may be created, or have yet to be shared.
func tableState(ctx context.Context, db *sql.DB, names, definition string, create bool) (sqlagent.TableState, error) {
	var exist, granted, mayCreate, mustShare bool
	err := db.QueryRowContext(ctx, tablesState, names).Scan(&exist, &granted, &mayCreate, &mustShare)
	switch {
	case err != nil:
		return sqlagent.TableUnusable, err
	case create && (exist && mustShare || !exist && mayCreate):
		if _, err := db.ExecContext(ctx, definition+shareTables); isInconclusive(err) {
			// Any other failure shows in the state that is read below.
			return sqlagent.TableUnusable, err
		}
		return tableState(ctx, db, names, definition, false)
	case exist && granted:
		return sqlagent.TableUsable, nil
	case !exist && mayCreate:
		return sqlagent.TableCreatable, nil
	}
	return sqlagent.TableUnusable, nil
}

func factTables(db *sql.DB) sqlagent.FactTables {
	return sqlagent.FactTables{DB: db, Holds: holdTable(db), Usable: func(ctx context.Context, create bool) (bool, error) {
		state, err := tableState(ctx, db, "{fact,incident}", createFacts, create)
		return state == sqlagent.TableUsable, err
	}}
}
