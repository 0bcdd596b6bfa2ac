package main

import (
	"io"

	sdksql "github.com/assent-tx/assent/sdk/sql"
)

type schemaCmd struct {
	Postgres schemaPostgresCmd `cmd:"" aliases:"postgresql" help:"Print the statement that creates the schema assent_v1."`
}

type schemaPostgresCmd struct{}

// Help implements kong.HelpProvider.
func (*schemaPostgresCmd) Help() string {
	return `Own branches and the SDKs for other languages call the functions in this schema. The
agent and the SDKs install it when they start. If their role may not create a schema, run
this statement as an administrator, or add it to your migrations:

  assent schema postgres | psql -v ON_ERROR_STOP=1 DATABASE

It changes nothing if the functions exist.`
}

func (*schemaPostgresCmd) Run(std *streams) error {
	_, err := io.WriteString(std.out, sdksql.PostgreSQL)
	return err
}
