//go:build integration

package plainsql

import "slices"

// sqlCase is the SQL of a transaction. It must be able to run twice in a row, because a group has two transactions.
type sqlCase struct {
	name   string
	sql    []string
	args   []any  // of the last statement
	plain  string // the last statement with its arguments in place, if it has any
	schema string // what it needs besides the common tables; all cases share one database
	tables string // the tables in schema that it writes, separated by spaces
	lock   rowLock

	twice    bool   // a second transaction looks for what the first has left in its session
	fails    string // a pattern for the error, if the plain transaction fails
	readOnly bool   // a branch must vote read_only
	lasting  bool   // it has an effect that no rollback undoes, such as drawing from the sequence number
	notifies bool   // it may notify the channel jobs

	only   selector    // nil selects all ways
	except []exception // the first that matches applies
}

// appliesTo reports whether the case can run in a way. A listed exception is always tested.
func (c *sqlCase) appliesTo(t trait) bool {
	switch {
	case c.only != nil && !c.only(t):
		return false
	case slices.ContainsFunc(c.except, func(e exception) bool { return e.ways(t) }):
		return true
	case c.fails != "":
		return outside(decided, aborts, expects)(t)
	case c.lock == lockedThroughout: // the other ways would wait forever
		return false
	case c.lasting: // the case "a repeated statement skips numbers" has these ways
		return !t.has(repeats)
	}
	return true
}

func (c *sqlCase) appliesToAny(ways []way) bool {
	return slices.ContainsFunc(ways, func(w way) bool { return c.appliesTo(w.trait) })
}

func (c *sqlCase) transactions(t trait) int {
	if c.twice || t.has(grouped) {
		return 2
	}
	return 1
}

func (c *sqlCase) exceptionFor(t trait) exception {
	if i := slices.IndexFunc(c.except, func(e exception) bool { return e.ways(t) }); i >= 0 {
		return c.except[i]
	}
	return exception{refusal: c.fails}
}

func (c *sqlCase) plainSQL() []string {
	if c.args == nil {
		return c.sql
	}
	return append(slices.Clone(c.sql[:len(c.sql)-1]), c.plain)
}

func (c *sqlCase) statements() (statements []object) {
	for _, text := range c.sql {
		statements = append(statements, object{"sql": text})
	}
	return statements
}

func list(statements ...string) []string { return statements }

// call returns a query that calls a function.
func call(function string) string { return "SELECT " + function + "() AS result" }

func except(exceptions ...exception) []exception { return exceptions }

const (
	credit  = "UPDATE account SET n = n + 30 WHERE id = 1"
	balance = "SELECT n FROM account WHERE id = 1"
)

// timesOut is the exception of a case whose row is lockedThroughout. It selects one way for each timeout that an agent sets.
var timesOut = refused(outside(decided, aborts, repeats, grouped, separate, expects, own), "^retryable: .*(timeout|57014)")

// waiting leaves out the ways that wait for a lock exactly as another way does, because each such run takes a while.
var waiting = outside(aborts, separate, expects, unjoined, repeats).or(triggered)

var control = &sqlCase{name: "a write", sql: list(credit)}

// commonCases run on every server.
var commonCases = []*sqlCase{
	control,
	{name: "a read", sql: list(balance), readOnly: true},
	{name: "reads around a write", sql: list(balance, credit, balance)},
	{name: "no row matches", sql: list("UPDATE account SET n = 0 WHERE id = 9")},
	{name: "a row stays as it is", sql: list("UPDATE account SET n = n", balance)},
	{name: "FOR UPDATE", sql: list(balance + " FOR UPDATE")},
	{name: "SKIP LOCKED", sql: list("SELECT id FROM account ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", credit)},
	{name: "DELETE RETURNING", sql: list("DELETE FROM account WHERE id = 2 RETURNING n"), only: outside(mySQL, mariaDB|triggered)},
	{
		name: "comments and semicolons", sql: list("/* SELECT */ "+credit+" -- returning", "INSERT INTO log VALUES ('a;b');"),
		only: outside(triggered),
	},
	{name: "a duplicate key", sql: list(credit, "INSERT INTO account VALUES (1, 1)"), fails: "(?i)duplicate"},
	{
		name: "an updatable view", sql: list("UPDATE rich SET n = n + 1"),
		schema: "CREATE VIEW rich AS SELECT * FROM account WHERE n > 50 WITH CHECK OPTION",
	},
	{
		name:   "a cascade",
		sql:    list("INSERT INTO account VALUES (3, 0)", "INSERT INTO card VALUES (2), (3)", "DELETE FROM account WHERE id = 3"),
		schema: "CREATE TABLE card (account int, FOREIGN KEY (account) REFERENCES account (id) ON DELETE CASCADE)", tables: "card",
	},
	{
		name: "a generated column", sql: list("INSERT INTO price (net) VALUES (4)", "SELECT max(gross) AS gross FROM price"),
		schema: "CREATE TABLE price (net int, gross int GENERATED ALWAYS AS (net * 2) STORED)", tables: "price",
	},
	{name: "a wait for a row", sql: list(credit), lock: lockedBriefly, only: waiting},
}
