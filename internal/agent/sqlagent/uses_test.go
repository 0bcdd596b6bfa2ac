package sqlagent

import (
	"slices"
	"testing"
)

func TestRequirementFollowsFromHowAValueIsUsed(t *testing.T) {
	const lookup = `SELECT 1 FROM "a" WHERE id = $1 FOR UPDATE`
	inRange, exact := []requirement{{"v", false}}, []requirement{{"v", true}}
	for _, test := range []struct {
		dialect          Dialect
		reserve, confirm string
		want             []requirement
	}{
		{PostgreSQL, lookup, `UPDATE "a" SET n = 1 WHERE n > 0 AND id = $1 -- $1`, nil},
		{PostgreSQL, lookup, `delete from "a" where id=$1;`, nil},
		{PostgreSQL, lookup, `DELETE FROM "b" WHERE id = $1`, inRange},
		{PostgreSQL, lookup, `DELETE FROM "a" WHERE day = $1`, inRange},
		{PostgreSQL, lookup, `DELETE FROM "a" WHERE id = $1::smallint`, inRange},
		{PostgreSQL, lookup, `DELETE FROM "a" WHERE n IN (SELECT n FROM b WHERE id = $1)`, inRange},
		{PostgreSQL, `SELECT $1::bigint FROM a WHERE id = $1`, `DELETE FROM a WHERE id = $1`, inRange},
		{PostgreSQL, "", `DELETE FROM a WHERE id = $1`, inRange},
		{PostgreSQL, lookup, `UPDATE a SET m = 0, n = n - $1 WHERE id = 1`, inRange},
		{PostgreSQL, "", `UPDATE a SET n = n - $1`, exact},
		{PostgreSQL, lookup, `UPDATE a SET n = n + $1 * price`, exact},
		{PostgreSQL, lookup, `UPDATE "a" SET memo = $1 WHERE id = $1`, slices.Concat(exact, inRange)},
		{PostgreSQL, lookup, `UPDATE "a" SET /* WHERE */ id = $1`, exact},
		{PostgreSQL, lookup, `INSERT INTO a VALUES ($1, $0, $2)`, exact},
		{MySQL, `SELECT 1 FROM a WHERE id = ?`, `UPDATE a SET memo = '?' WHERE id = ?`, inRange},
	} {
		var reserve []templateStatement
		if test.reserve != "" {
			reserve = []templateStatement{{SQL: test.reserve, Params: []string{"v"}}}
		}
		got := test.dialect.requirements(reserve, []templateStatement{{SQL: test.confirm, Params: []string{"v"}}})
		if !slices.Equal(got, test.want) {
			t.Errorf("%s, after %q: requires %v, want %v", test.confirm, test.reserve, got, test.want)
		}
	}
}
