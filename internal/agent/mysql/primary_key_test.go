//go:build integration

package mysql

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
)

func TestWarnsAboutTablesWithoutPrimaryKey(t *testing.T) {
	t.Parallel()
	f := fixtureOn(t, mysqltest.Start(t, mysqltest.Options{Binlog: true}),
		"CREATE TABLE keyless (n int)", "CREATE TABLE appended (n int)", "CREATE TABLE uniquely (n int NOT NULL UNIQUE)")
	a := f.open()
	for range 2 {
		a.write(stmt("UPDATE keyless SET n = 1"), stmt("INSERT INTO appended VALUES (1)"), stmt("DELETE FROM uniquely"), withdraw(1, 5))
		a.worker.engines.reset()
	}
	if log := a.logs.String(); strings.Count(log, "no primary key") != 1 || !strings.Contains(log, f.name+".keyless") {
		t.Errorf("want one warning, about keyless:\n%s", log)
	}
}
