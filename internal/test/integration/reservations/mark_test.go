//go:build integration

package reservations

import (
	"os"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestMarkOfReleaseIsReplacedWherePossible(t *testing.T) {
	t.Parallel()
	released, err := os.ReadFile("testdata/mark-0.7.0.sql")
	testkit.NoError(t, err)
	d := openPostgres(t, pgtest.Start(t))
	const isReleased = "SELECT (prosrc LIKE '%shard_bits%')::text FROM pg_proc WHERE proname = 'mark'"
	d.exec(string(released), "CREATE ROLE stranger", "CREATE ROLE keeper",
		"ALTER FUNCTION assent_local.mark OWNER TO keeper") // which may create nothing in its schema
	for _, role := range []string{"stranger", "keeper"} {
		d.exec("SET LOCAL ROLE " + role + "; " + localcommit.PostgreSQLSchema)
		d.expect(isReleased, "true")
	}
	d.exec("ALTER FUNCTION assent_local.mark SECURITY DEFINER", localcommit.PostgreSQLSchema)
	d.expect(isReleased, "true")
	d.exec("ALTER FUNCTION assent_local.mark SECURITY INVOKER", localcommit.PostgreSQLSchema)
	d.expect(isReleased, "false")
	d.exec(string(released)) // as when an older agent starts
	d.expect(isReleased, "false")
}
