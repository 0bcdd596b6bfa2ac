//go:build integration

package mysql

import (
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/participant"
)

var nontransactional = []string{
	"CREATE TABLE audit (n int PRIMARY KEY AUTO_INCREMENT) ENGINE=MyISAM",
	"CREATE TABLE scratch (n int) ENGINE=MEMORY",
	"CREATE VIEW recent AS SELECT n FROM audit WHERE n > 0",
	"CREATE VIEW newest AS SELECT n FROM recent",
	"CREATE VIEW rich AS SELECT * FROM account WHERE id NOT IN (SELECT n FROM audit)",
	"CREATE TABLE seat (id int PRIMARY KEY)",
	"CREATE TRIGGER audited AFTER DELETE ON seat FOR EACH ROW BEGIN IF OLD.id > 0 THEN INSERT INTO newest VALUES (NULL); END IF; END",
	"CREATE FUNCTION note() RETURNS int BEGIN INSERT INTO audit VALUES (NULL); RETURN 1; END",
}

func TestNontransactionalWriteIsRejectedInAdvance(t *testing.T) {
	f := newFixture(t, nontransactional...)
	a := f.open()
	// Reading such a table is allowed, and so is a write that does not fire the trigger.
	a.write(stmt("INSERT INTO seat SELECT count(*) + 1 FROM audit"), stmt("UPDATE rich SET balance = 1 WHERE id = 4"))
	for sql, reason := range map[string]string{
		"INSERT INTO audit VALUES (1)":                           `.audit", whose engine is MyISAM`,
		"REPLACE `" + f.name + "`.`scratch` VALUES (1)":          `.scratch", whose engine is MEMORY`,
		"UPDATE account JOIN audit ON n = id SET n = 5":          `.audit", whose engine is MyISAM`,
		"INSERT INTO newest VALUES (1)":                          `through view "newest" through view "recent"`,
		"DELETE FROM seat":                                       `through trigger "audited" through view "newest"`,
		"REPLACE INTO seat VALUES (1)":                           `through trigger "audited"`,
		"DELETE x FROM audit AS x JOIN account ON x.n = balance": `whose engine is MyISAM`,
	} {
		a.refuses(reason, withdraw(1, 5), stmt(sql))
		if x := a.execute(executeCall(newID(), op(stmt(sql)))); x.Executed || !strings.Contains(x.Message, reason) {
			t.Errorf("%s: got %+v, want %q", sql, x, reason)
		}
	}
	f.expect("SELECT (SELECT count(*) FROM audit), (SELECT count(*) FROM scratch), (SELECT count(*) FROM seat), balance FROM account WHERE id = 1", "0|0|1|100")
	if n := metrictest.Value(t, a.registry, "assent_agent_irreversible_writes_total"); n != 0 {
		t.Errorf("counted %v irreversible writes, want 0", n)
	}
	f.exec("ALTER TABLE audit ENGINE=InnoDB")
	a.write(stmt("DELETE FROM seat"))
}

// A write that the agent cannot foresee is reported, however the branch's statements end.
func TestNontransactionalWriteIsReported(t *testing.T) {
	f := newFixture(t, append(nontransactional, "INSERT INTO seat VALUES (1)")...)
	f.exec("REVOKE TRIGGER, SHOW VIEW ON " + f.name + ".* FROM " + f.name)
	a := f.open(func(_ *agent.Settings, s *Settings) { s.StatementTimeout = 3 * time.Second })
	const remains = "That write remains"
	a.refuses(remains, stmt("SELECT note()"))
	a.refuses(remains, withdraw(1, 5), stmt("DELETE FROM seat"), withdraw(2, 5))
	a.refuses(remains, stmt("INSERT INTO recent VALUES (10), (10)")) // fails after its first row
	a.refuses(remains, stmt("SELECT note()"), withdraw(77, 5))
	a.refuses(remains, stmt("SELECT note(), SLEEP(1000)"))
	c := prepareCall(newID(), op(stmt("UPDATE account SET balance = note() WHERE id = 1")))
	c.OnePhase = true
	a.vote(c, "no", remains)
	if x := a.execute(executeCall(newID(), op(stmt("SELECT note()")))); x.Reason != participant.ReasonExecutionRefused || !strings.Contains(x.Message, remains) {
		t.Errorf("got %+v", x)
	}
	f.expect("SELECT count(*) FROM audit", "7")
	if n := metrictest.Value(t, a.registry, "assent_agent_irreversible_writes_total"); n != 7 || !strings.Contains(a.logs.String(), "that write remains") {
		t.Errorf("counted %v irreversible writes, want 7; log:\n%s", n, a.logs.String())
	}
	// The warnings of ordinary statements are not mistaken for such a write.
	a.write(withdraw(1, 5), stmt("INSERT IGNORE INTO account VALUES (1, 1)"))
	f.expect("SELECT sum(balance) FROM account", "395")
}

// Aria rejects the savepoint by which the agent detects writes that cannot be rolled back.
func TestWriteToAriaTableIsReported(t *testing.T) {
	f := newFixture(t)
	if !f.server.MariaDB {
		if _, err := f.server.Open(t, "mysql").ExecContext(t.Context(), "SET default_storage_engine = Aria"); err == nil {
			t.Error("this server has Aria too, so the test must run on it")
		}
		return
	}
	f.exec("CREATE TABLE audit (n int) ENGINE=Aria", "CREATE FUNCTION note() RETURNS int BEGIN INSERT INTO audit VALUES (1); RETURN 1; END")
	a := f.open()
	a.refuses("whose engine is Aria", stmt("INSERT INTO audit VALUES (1)"))
	const reason = "read or wrote an Aria table"
	a.refuses(reason, withdraw(1, 5), stmt("SELECT count(*) FROM audit"))
	a.refuses(reason, stmt("SELECT note()"))
	a.refuses(reason, stmt("SELECT note()"), withdraw(77, 5))
	f.expect("SELECT count(*) FROM audit", "2")
	if n := strings.Count(a.logs.String(), "rollback was incomplete"); n != 2 {
		t.Errorf("%d writes were logged, want 2:\n%s", n, a.logs.String())
	}
}

// The victim of a deadlock is not retried, because that would repeat the write.
func TestNontransactionalWritePreventsDeadlockRetry(t *testing.T) {
	f := newFixture(t, nontransactional...)
	a := f.open(longLockTimeout)
	for _, v := range a.deadlock(stmt("SELECT note()")) {
		if v.Vote != "no" || !strings.Contains(v.Reason, "That write remains") {
			t.Errorf("voted %+v", v)
		}
	}
	f.expect("SELECT count(*) FROM audit", "2")
}
