package sqlagent

import (
	"fmt"
	"testing"
)

func TestOnlyAPlainQueryNeedsNoScale(t *testing.T) {
	const reads, writes, mayWrite = "reads", "writes", "may write"
	for _, c := range []struct {
		dialect   Dialect
		sql, want string
	}{
		{MySQL, "UPDATE (SELECT 1 AS id) m JOIN account a USING (id) SET a.n = ?", writes},
		{MySQL, "update(a JOIN b) SET a.n = ?", writes},
		{MySQL, "# pay\nUPDATE/**/`a`SET n = ?", writes},
		{MySQL, "WITH m (id) AS (SELECT 1) UPDATE (m JOIN a) SET a.n = ?", writes},
		{MySQL, "REPLACE a VALUES (?)", writes},
		{MySQL, "LOAD DATA INFILE 'f' INTO TABLE a SET n = ?", mayWrite},
		{MySQL, "SELECT replace (s, 'a', ?), (insert (s, 1, 2, 'b')), `update` FROM a FOR UPDATE", reads},
		{MySQL, "(SELECT s FROM a WHERE n = ?) ORDER BY replace(s, 'a', 'b')", reads},
		{MySQL, "WITH m AS (SELECT ?) (SELECT s FROM a) ORDER BY insert(s, 1, 2, 'b')", reads},
		{PostgreSQL, `UPDATE"a"SET n = $1`, writes},
		{PostgreSQL, "MERGE INTO a USING b ON true WHEN MATCHED THEN UPDATE SET n = $1", writes},
		{PostgreSQL, "(WITH m AS (SELECT 1), w AS MATERIALIZED (WITH x AS (TABLE m) UPDATE a SET n = $1) SELECT 1)", writes},
		{PostgreSQL, "WITH RECURSIVE m (id) AS (SELECT 1 UNION TABLE m) CYCLE id SET seen USING path UPDATE a SET n = $1", writes},
		{PostgreSQL, "CALL pay($1)", mayWrite},
		{PostgreSQL, "DO $$BEGIN UPDATE a SET n = 1; END$$", mayWrite},
		{PostgreSQL, "EXPLAIN ANALYZE UPDATE a SET n = $1", mayWrite},
		{PostgreSQL, `/* update a */ SELECT "update", (update + 1), count(*) delete FROM a WHERE (n = $1) FOR NO KEY UPDATE OF a`, reads},
		{PostgreSQL, "WITH update (delete) AS (VALUES ($1)), merge AS (SELECT 1) SELECT delete FROM update FOR UPDATE", reads},
		{PostgreSQL, "SET LOCAL work_mem = '1GB'", reads},
		{PostgreSQL, "LOCK a IN SHARE MODE", reads},
	} {
		for setting, disabled := range map[string]bool{"": c.want != reads, "writes: false,": c.want == writes} {
			text := fmt.Sprintf("operations: {a: {%s params: {n: number}, statements: [{sql: %q, args: [n]}]}}", setting, c.sql)
			file, _, err := parseFile([]byte(text), c.dialect)
			if cause := file.unsafeOperations()["a"]; err != nil || (cause != "") != disabled {
				t.Errorf("%s %s: disabled because %q, error %v; want disabled = %t", setting, c.sql, cause, err, disabled)
			}
		}
	}
}
