//go:build integration

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

func TestSchemaSufficesForRestrictedRole(t *testing.T) {
	script := func(flags ...string) string {
		_, out, _ := assent(t, "", append([]string{"schema", "postgres"}, flags...)...)
		return out
	}
	const (
		role      = `"Shop, ""EU"""`
		mayCreate = "GRANT CREATE ON SCHEMA public TO " + role
	)
	server, withRole := pgtest.Start(t), script("--role", `Shop, "EU"`)
	if err := server.SQL(t.Context(), "postgres", "CREATE ROLE "+role+" LOGIN"); err != nil {
		t.Fatal(err)
	}
	reset := []string{"DROP SCHEMA IF EXISTS public, assent_v1 CASCADE", "CREATE SCHEMA public", "GRANT USAGE ON SCHEMA public TO PUBLIC"}
	use := []string{"SET ROLE " + role, sdksql.PostgreSQL, `SELECT assent_v1.setup('{"service":"shop","actions":true}')`, "DELETE FROM assent_action"}
	for name, steps := range map[string][]string{
		"the script names the role":           {withRole, withRole, "SET ROLE " + role, localcommit.PostgreSQLSchema, "DELETE FROM assent_local.decision"},
		"the role may create tables":          {mayCreate, script(), script()},
		"the administrator grants the tables": {script(), "GRANT ALL ON ALL TABLES IN SCHEMA public TO " + role},
		"a grant names a table":               {mayCreate, script(), "GRANT ALL ON assent_outcome TO " + role},
		"the role owns the schema":            {"ALTER SCHEMA public OWNER TO " + role, script()},
	} {
		if err := server.SQL(t.Context(), "postgres", slices.Concat(reset, steps, use)...); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, steps := range map[string][]string{
		"only PUBLIC may create tables": {"GRANT CREATE ON SCHEMA public TO PUBLIC", script()},
		"the grant was revoked":         {mayCreate, script(), "REVOKE ALL ON assent_action FROM " + role, script()},
	} {
		err := server.SQL(t.Context(), "postgres", slices.Concat(reset, steps, use)...)
		if err == nil || !strings.Contains(err.Error(), "permission denied for table") {
			t.Errorf("%s: got %v, want no access to the tables", name, err)
		}
	}
}

// The application's role finds its tables in a separate schema, which the administrator's search path lacks.
func TestSchemaDoesNotHideMovedTables(t *testing.T) {
	server := pgtest.Start(t)
	run := func(statements ...string) error { return server.SQL(t.Context(), "postgres", statements...) }
	if err := run("CREATE ROLE app"); err != nil {
		t.Fatal(err)
	}
	const moved = `"Assent, EU"`
	for _, flags := range [][]string{nil, {"--role", "app"}} {
		_, script, _ := assent(t, "", append([]string{"schema", "postgres"}, flags...)...)
		for _, c := range []struct {
			name, setting, ownPath string
			refused                bool
		}{
			{"a setting for the database", "IN DATABASE postgres SET search_path = public, " + moved, "public", true},
			{"a setting for all databases", `SET search_path = "$user", public, ` + moved, "public", true},
			{"the administrator sees the tables", "SET search_path = public, " + moved, "public, " + moved, false},
			{"the role's tables come first", "SET search_path = " + moved + ", public", "public", false},
			{"the role is another tenant's", "SET search_path = " + moved, "public", false},
			{"a setting for another database", "IN DATABASE template1 SET search_path = public, " + moved, "public", false},
		} {
			err := run("ALTER ROLE app RESET ALL", "ALTER ROLE app IN DATABASE postgres RESET ALL", "ALTER ROLE app IN DATABASE template1 RESET ALL",
				"DROP SCHEMA IF EXISTS public, "+moved+" CASCADE", "CREATE SCHEMA public", "CREATE SCHEMA "+moved,
				"SET search_path = "+moved, script, "ALTER ROLE app "+c.setting)
			if err != nil {
				t.Fatal(err)
			}
			switch err := run("SET search_path = "+c.ownPath, script); {
			case c.refused && (err == nil || !strings.Contains(err.Error(), "TABLES_ELSEWHERE")):
				t.Errorf("%s, flags %q: got %v, want TABLES_ELSEWHERE", c.name, flags, err)
			case !c.refused && err != nil:
				t.Errorf("%s, flags %q: %v", c.name, flags, err)
			}
		}
	}
}

// The application's search path may be part of its connection string, where the script cannot see it.
func TestSchemaAddsASecondSetOfTablesOnlyOnAChosenPath(t *testing.T) {
	server := pgtest.Start(t)
	run := func(statements ...string) error { return server.SQL(t.Context(), "postgres", statements...) }
	_, script, _ := assent(t, "", "schema", "postgres")
	for setting, refused := range map[string]bool{
		"SELECT 'the default path'":                        true,
		"ALTER DATABASE postgres SET search_path = public": true,
		"ALTER ROLE CURRENT_USER SET search_path = public": false,
	} {
		testkit.NoError(t, run("ALTER DATABASE postgres RESET ALL", "ALTER ROLE CURRENT_USER RESET ALL",
			"DROP SCHEMA IF EXISTS public, moved CASCADE", "CREATE SCHEMA public", "CREATE SCHEMA moved",
			"SET search_path = moved", script, setting))
		if err := run(script); refused != (err != nil) || refused && !strings.Contains(err.Error(), "TABLES_ELSEWHERE") {
			t.Errorf("%s: got %v, want a refusal: %v", setting, err, refused)
		}
		testkit.NoError(t, run("SET search_path = public, moved", script))
	}
}
