package main

import (
	"io"
	"strings"

	"github.com/assent-tx/assent/internal/localcommit"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

type schemaCmd struct {
	Postgres schemaPostgresCmd `cmd:"" aliases:"postgresql" help:"Print the statements that create Assent's functions and tables."`
}

type schemaPostgresCmd struct {
	Role     []string `placeholder:"ROLE" sep:"none" help:"Also grant this role the use of the tables. May be repeated." xor:"tables"`
	NoTables bool     `help:"Print only the single statement that creates the functions." xor:"tables"`
}

// Help implements kong.HelpProvider.
func (*schemaPostgresCmd) Help() string {
	return `The agent and the SDKs create the schema assent_v1 and their tables when they start. If
their role may not, run these statements as an administrator, or add them to your migrations:

  assent schema postgres --role app | psql -v ON_ERROR_STOP=1 DATABASE

The tables go into the first schema on the search path. Existing objects are kept.
Without --role, the tables are left to the agent or SDK if another role may create tables.`
}

// createTablesIfSoleCreator leaves the tables to an application that can create them. They would otherwise belong to
// the administrator, and without a grant the application could neither use nor replace them.
const createTablesIfSoleCreator = `
SELECT assent_v1.create_tables() WHERE NOT EXISTS (
	SELECT FROM pg_roles r, pg_namespace n
	WHERE r.rolcanlogin AND NOT pg_has_role(r.oid, current_user, 'USAGE')
		AND n.nspname !~ '^pg_' AND has_schema_privilege(r.oid, n.oid, 'CREATE')
);
`

func (c *schemaPostgresCmd) Run(std *streams) error {
	script := sdksql.PostgreSQL
	switch {
	case len(c.Role) > 0:
		script += "\nSELECT assent_v1.create_tables();\n\n" + localcommit.PostgreSQLSchema
	case !c.NoTables:
		script += createTablesIfSoleCreator
	}
	for _, role := range c.Role {
		script += "GRANT SELECT, INSERT, UPDATE, DELETE ON assent_outcome, assent_action, assent_watermark, assent_cluster, assent_local.decision TO " +
			`"` + strings.ReplaceAll(role, `"`, `""`) + "\";\n"
	}
	_, err := io.WriteString(std.out, script)
	return err
}
