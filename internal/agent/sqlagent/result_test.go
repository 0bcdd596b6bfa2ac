package sqlagent

import "testing"

func TestOnlyTheReturningOfADeleteCounts(t *testing.T) {
	for sql, want := range map[string]bool{
		`delete from job where id in (select 1) returning *`:                    true,
		`WITH gone AS (DELETE FROM job RETURNING body) SELECT * FROM gone`:      true,
		`WITH due AS (SELECT 1) DELETE FROM job USING due RETURNING body`:       true,
		`MERGE INTO job USING due ON true WHEN MATCHED THEN DELETE RETURNING *`: true,
		`WITH gone AS (DELETE FROM draft) UPDATE doc SET n = 1 RETURNING *`:     false,
		`UPDATE doc SET "delete" = 'delete' /* DELETE */ RETURNING *`:           false,
		`SELECT * FROM job`: false,
	} {
		if got := PostgreSQL.returnsDeletedRows(sql); got != want {
			t.Errorf("%s: got %t, want %t", sql, got, want)
		}
	}
}
