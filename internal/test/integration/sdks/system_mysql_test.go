//go:build integration

package sdks

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func (s *system) startMySQL(t *testing.T, options mysqltest.Options) *mysqltest.Server {
	server := mysqltest.Start(t, options)
	s.processes = append(s.processes, process{
		"MySQL at " + server.Address, func(context.Context) error { return server.Restart() }, server.Kill, server.Running, server.Log, server.Signal,
	})
	return server
}

// createMySQLBank returns the name of a new database with the accounts.
func createMySQLBank(t *testing.T, server *mysqltest.Server) string {
	return server.Database(t, createAccount, createEntry, fmt.Sprintf(
		`INSERT INTO account WITH RECURSIVE n (id) AS (SELECT 0 UNION ALL SELECT id + 1 FROM n WHERE id < %d) SELECT id, %d FROM n`, accounts-1, initialBalance))
}

func readMySQL(ctx context.Context, t *testing.T, server *mysqltest.Server, database, name string) ledger {
	each := func(query string, row func(fields []string)) {
		rows, err := server.Query(ctx, database, query)
		testkit.NoError(t, err)
		for line := range strings.Lines(rows) {
			row(strings.Split(strings.TrimSpace(line), "|"))
		}
	}
	number := func(text string) int64 {
		n, err := strconv.ParseInt(text, 10, 64)
		testkit.NoError(t, err)
		return n
	}
	l := ledger{name: name, balances: map[int]int64{}, entries: map[string][]entry{}}
	each(`XA RECOVER`, func(f []string) { l.prepared = append(l.prepared, f[3]) })
	each(`SELECT id, balance FROM account`, func(f []string) { l.balances[int(number(f[0]))] = number(f[1]) })
	each(`SELECT transfer, kind, amount FROM entry`, func(f []string) { l.entries[f[0]] = append(l.entries[f[0]], entry{role(f[1]), number(f[2])}) })
	// Background work opens short transactions. The server refreshes this table only if it is left unread for 100 ms.
	for try := 0; try < 10 && (try == 0 || l.open > 0); try++ {
		time.Sleep(150 * time.Millisecond)
		each(`SELECT count(*) FROM information_schema.innodb_trx WHERE trx_mysql_thread_id <> 0`, func(f []string) { l.open = int(number(f[0])) })
	}
	return l
}
