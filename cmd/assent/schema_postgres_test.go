//go:build integration

package main

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/pgtest"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

func TestSchemaSufficesForRestrictedRole(t *testing.T) {
	_, script, _ := assent(t, "", "schema", "postgres", "--role", `Shop, "EU"`)
	const role = `"Shop, ""EU"""`
	if err := pgtest.Start(t).SQL(t.Context(), "postgres", "CREATE ROLE "+role, "REVOKE CREATE ON SCHEMA public FROM PUBLIC", script, script,
		"SET ROLE "+role, sdksql.PostgreSQL, `SELECT assent_v1.setup('{"service":"shop","actions":true}')`, "DELETE FROM assent_action"); err != nil {
		t.Fatal(err)
	}
}
