//go:build integration

package plainsql

// function returns the definition of a PL/pgSQL function without parameters.
func function(name, body string) string { return plpgsql(name, "int", body) }

func plpgsql(name, returns, body string) string {
	return "CREATE FUNCTION " + name + "() RETURNS " + returns + " LANGUAGE plpgsql AS $$ BEGIN " + body + "; END $$;"
}

func procedure(signature, body string) string {
	return "CREATE PROCEDURE " + signature + " LANGUAGE plpgsql AS $$ BEGIN " + body + "; END $$;"
}

// withTrigger returns the definition of a table with the column n, and of a trigger for its rows.
func withTrigger(table, event, body string) string {
	return "CREATE TABLE " + table + " (n int);" + plpgsql("on_"+table, "trigger", body) +
		"CREATE TRIGGER t " + event + " ON " + table + " FOR EACH ROW EXECUTE FUNCTION on_" + table + "();"
}

// withConstraintTrigger is like withTrigger, for a constraint trigger that follows an insert.
func withConstraintTrigger(table, mode, body string) string {
	return "CREATE TABLE " + table + " (n int);" + plpgsql("on_"+table, "trigger", body+"; RETURN NULL") +
		"CREATE CONSTRAINT TRIGGER on_" + table + " AFTER INSERT ON " + table + " " + mode + " FOR EACH ROW EXECUTE FUNCTION on_" + table + "();"
}

const (
	orReturnZero = "; RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0"
	orIgnore     = "; RETURN NULL; EXCEPTION WHEN OTHERS THEN RETURN NULL"
	deferred     = "DEFERRABLE INITIALLY DEFERRED"

	becomeTenant  = "SELECT set_config('role', 'tenant', true) AS role, set_config('app.tenant', '7', true) AS tenant"
	numberInvoice = "INSERT INTO log VALUES (nextval('number'))"

	documents = `CREATE TABLE document (tenant int); ALTER TABLE document ENABLE ROW LEVEL SECURITY; GRANT ALL ON document TO tenant;
		CREATE POLICY own ON document USING (tenant = current_setting('app.tenant')::int)`

	// The foreign table remote is the table log, through another connection.
	foreignTable = `CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink;
		DO $$ BEGIN EXECUTE format('CREATE SERVER self FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host %L, port %L, dbname %L)',
			'127.0.0.1', current_setting('port'), current_database()); END $$;
		CREATE USER MAPPING FOR postgres SERVER self OPTIONS (user 'postgres');
		CREATE FOREIGN TABLE remote (v text) SERVER self OPTIONS (table_name 'log');
		CREATE FUNCTION send() RETURNS int LANGUAGE sql AS 'INSERT INTO remote VALUES (1) RETURNING 1';
		CREATE FUNCTION send_and_pay() RETURNS int LANGUAGE plpgsql AS $$
			BEGIN PERFORM dblink_exec('self', 'INSERT INTO log VALUES (1)'); ` + credit + `; RETURN 1; END $$`
)

var (
	handler         = function("credit_or_zero", credit+orReturnZero)
	raisingHandler  = function("credit_or_raise", credit+"; RETURN 1; EXCEPTION WHEN OTHERS THEN RAISE 'no credit'")
	triggerHandler  = withTrigger("payment", "AFTER INSERT", credit+orIgnore)
	deferredHandler = withConstraintTrigger("refund", deferred, credit+orIgnore)

	// history keeps one version of a row for each transaction. It recognizes the transaction's own rows by xmin.
	history = withTrigger("tracked", "BEFORE UPDATE",
		"IF OLD.xmin <> pg_current_xact_id()::xid THEN INSERT INTO log VALUES (OLD.n); END IF; RETURN NEW")

	archive = "CREATE SCHEMA archive; CREATE TABLE archive.log (LIKE log);" +
		withTrigger("event", "AFTER INSERT", "SET search_path = archive, public; RETURN NULL")

	// A group runs its calls within a savepoint, whose rows have another xmin than their transaction's.
	inGroupsSavepoint = in(reserves).but(alone, expires, aborts)

	cannotPrepare = refused(in(prepared), "cannot PREPARE")
)

// postgresCases run on PostgreSQL, directly and behind PgBouncer.
var postgresCases = []*sqlCase{
	// Statements
	{name: "a CTE writes", sql: list("WITH w AS (" + credit + " RETURNING n) SELECT n FROM w")},
	{name: "an unread CTE writes", sql: list("WITH w AS (" + credit + ") INSERT INTO log VALUES (1)")},
	{name: "EXPLAIN ANALYZE", sql: list("EXPLAIN (ANALYZE, COSTS off, TIMING off, SUMMARY off) INSERT INTO log VALUES (1)")},
	{
		name: "upserts",
		sql: list("INSERT INTO account VALUES (1, 5), (3, 5) ON CONFLICT (id) DO UPDATE SET n = account.n + 5",
			"INSERT INTO account VALUES (1, 0) ON CONFLICT DO NOTHING"),
	},
	{name: "a large object", sql: list("SELECT lo_unlink(lo_from_bytea(0, 'abc'))")},
	{
		name: "an advisory lock",
		sql: list("SELECT pg_try_advisory_xact_lock(5)",
			"SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND classid = 0 AND objid = 5 AND pid = pg_backend_pid()"),
	},
	{
		name: "the transaction's id and time", twice: true, only: outside(repeats),
		sql: list(`WITH m AS (UPDATE marker SET same = concat(id = pg_current_xact_id(), ' ', at = now()), id = pg_current_xact_id(), at = now()
			RETURNING same) INSERT INTO log SELECT same FROM m`),
		schema: "CREATE TABLE marker AS SELECT '' AS same, pg_current_xact_id() AS id, now() AS at",
		except: except(differs(in(grouped).but(repeats), `log: f f, t t]`)),
	},
	{
		name: "a row changes its partition", sql: list("INSERT INTO part VALUES (1)", "UPDATE part SET n = 2"), tables: "part1 part2",
		schema: `CREATE TABLE part (n int) PARTITION BY LIST (n); CREATE TABLE part1 PARTITION OF part FOR VALUES IN (1);
			CREATE TABLE part2 PARTITION OF part DEFAULT`,
	},
	{
		name: "a DO ALSO rule", sql: list("INSERT INTO ruled VALUES (1)"), tables: "ruled",
		schema: "CREATE TABLE ruled (n int); CREATE RULE r AS ON INSERT TO ruled DO ALSO " + credit,
	},
	{
		name: "a DO INSTEAD rule", sql: list("DELETE FROM soft WHERE id = 1"),
		schema: `CREATE VIEW soft AS TABLE account;
			CREATE RULE r AS ON DELETE TO soft DO INSTEAD UPDATE account SET n = 0 WHERE id = OLD.id RETURNING account.*`,
	},

	// Procedures
	{name: "CALL", sql: list("CALL credits()", balance), schema: procedure("credits()", credit)},
	{
		name: "CALL with an argument and a result", sql: list("CALL credits_some($1, NULL)"), args: []any{7}, plain: "CALL credits_some(7, NULL)",
		schema: procedure("credits_some(amount int, INOUT total int)", "UPDATE account SET n = n + amount WHERE id = 1 RETURNING n INTO total"),
	},
	{
		name: "CALL of a procedure that commits", sql: list("CALL commits()"), fails: "invalid transaction termination",
		schema: procedure("commits()", credit+"; COMMIT"),
	},
	{
		name: "CALL of a procedure that rolls back", sql: list(credit, "CALL rolls_back()"), fails: "invalid transaction termination",
		schema: procedure("rolls_back()", "ROLLBACK"),
	},
	{
		name: "CALL of a procedure that changes a setting", sql: list("INSERT INTO log VALUES (1)", "CALL wanders()"), twice: true,
		only: outside(triggered, own), tables: "wandered.log",
		schema: "CREATE SCHEMA wandered; CREATE TABLE wandered.log (LIKE log);" + procedure("wanders()", "SET search_path = wandered, public"),
	},
	{
		name: "CALL with a handler and a long lock", sql: list("CALL credits_or_not()"), lock: lockedThroughout, except: except(timesOut),
		schema: procedure("credits_or_not()", credit+"; EXCEPTION WHEN OTHERS THEN NULL"),
	},

	// Queries that write, or that could
	{name: "a function writes", sql: list(call("writes")), schema: function("writes", credit+"; RETURN 1")},
	{
		name: "a function could write", sql: list(call("could_write")), readOnly: true,
		schema: function("could_write", "IF ("+balance+") < 0 THEN "+credit+"; END IF; RETURN 1"),
	},
	{name: "a function writes no row", sql: list(call("misses")), schema: function("misses", "DELETE FROM account WHERE id = 9; RETURN 1")},
	{
		name: "a function writes unless it is read-only", sql: list(call("asks")),
		schema: function("asks", "IF current_setting('transaction_read_only') = 'off' THEN "+credit+"; END IF; RETURN 1"),
	},
	{
		name: "a function calls a procedure", sql: list(call("delegates")),
		schema: "CREATE PROCEDURE pay() LANGUAGE sql AS '" + credit + "';" + function("delegates", "CALL pay(); RETURN 1"),
	},
	{
		name: "a function truncates", sql: list("INSERT INTO log VALUES (1)", call("truncates")),
		schema: function("truncates", "TRUNCATE log; RETURN 1"),
	},
	{name: "a function locks a table", sql: list(call("locks")), schema: function("locks", "LOCK account IN SHARE MODE; RETURN 1")},
	{
		name: "a view calls a function that writes", sql: list("TABLE paying"),
		schema: function("pays", credit+"; RETURN 1") + "CREATE VIEW paying AS " + call("pays"),
	},
	{
		name: "a query makes itself read-only", sql: list("SELECT set_config('transaction_read_only', 'on', true)", balance),
		only: outside(reserves, own), readOnly: true,
	},
	{
		name: "a write after the transaction became read-only", sql: list("SELECT set_config('transaction_read_only', 'on', true)", credit),
		fails: "read-only transaction", only: in(clientSQL).but(aborts), except: except(differs(in(immediate), `account: 1 130, `)),
	},
	{
		name: "a cursor spans statements", twice: true, sql: list(call("opens"), "SELECT count(*) FROM pg_cursors WHERE name = 'c'"),
		schema: function("opens", "DECLARE c refcursor = 'c'; BEGIN OPEN c FOR SELECT 7; END; RETURN 1"),
	},

	// A handler must not catch an error that only the agent has caused.
	{name: "a handler around a write", sql: list(call("credit_or_zero")), schema: handler},
	{
		name: "a handler around FOR UPDATE", sql: list(call("lock_or_zero"), credit),
		schema: function("lock_or_zero", "PERFORM FROM account FOR UPDATE"+orReturnZero),
	},
	{
		name: "a handler around nextval", sql: list(call("draw_or_zero")), lasting: true,
		schema: function("draw_or_zero", "RETURN nextval('number'); EXCEPTION WHEN OTHERS THEN RETURN 0"),
	},
	{name: "a handler raises its own error", sql: list(call("credit_or_raise")), schema: raisingHandler},
	{
		name: "a handler logs the error", sql: list(call("credit_or_log")),
		schema: function("credit_or_log", credit+"; RETURN 1; EXCEPTION WHEN OTHERS THEN INSERT INTO log VALUES (SQLERRM); RETURN 0"),
	},
	{
		name: "a handler for unique_violation", sql: list(call("insert_or_credit")),
		schema: function("insert_or_credit", "INSERT INTO account VALUES (1, 1); RETURN 1; EXCEPTION WHEN unique_violation THEN "+credit+"; RETURN 2"),
	},
	{
		name: "a handler undoes the only write", sql: list(call("undoes")),
		schema: function("undoes", credit+"; RAISE 'no'; EXCEPTION WHEN raise_exception THEN RETURN 0"),
	},
	{
		name: "a handler around slow work", sql: list(call("dawdles")), only: in(grouped).but(repeats),
		schema: function("dawdles", "PERFORM pg_sleep(0.25); "+credit+orReturnZero),
	},
	{name: "a handler and a brief lock", sql: list(call("credit_or_zero")), schema: handler, lock: lockedBriefly, only: waiting},
	{
		name: "a trigger's handler and a brief lock", sql: list("INSERT INTO payment VALUES (1)"), schema: triggerHandler, tables: "payment",
		lock: lockedBriefly, only: in(grouped).but(repeats).or(own),
	},
	{
		name: "a deferred handler and a brief lock", sql: list("INSERT INTO refund VALUES (1)"), schema: deferredHandler, tables: "refund",
		lock: lockedBriefly, only: in(grouped).but(repeats).or(own, expires),
	},
	{
		name: "a handler and a long lock", sql: list(call("credit_or_zero")), schema: handler, lock: lockedThroughout, except: except(timesOut),
	},
	{
		name: "a trigger's handler and a long lock", sql: list("INSERT INTO payment VALUES (1)"), schema: triggerHandler, tables: "payment",
		lock: lockedThroughout, only: in(clientSQL), except: except(timesOut),
	},
	{
		name: "a deferred handler and a long lock", sql: list("INSERT INTO refund VALUES (1)"), schema: deferredHandler, tables: "refund",
		lock: lockedThroughout, except: except(timesOut),
	},
	{
		name: "a handler raises its own error in a rehearsal", sql: list(call("credit_or_raise")), schema: raisingHandler,
		lock: lockedBriefly, only: in(repeats | aborts),
	},
	{
		name: "a handler for query_canceled", sql: list(call("credit_unless_canceled")), lock: lockedThroughout, only: in(clientSQL | onePhase),
		schema: function("credit_unless_canceled", credit+"; RETURN 1; EXCEPTION WHEN query_canceled THEN RETURN 0"),
		except: except(differs(everywhere, `^returns \[result=0] and leaves \[]`)),
	},
	{
		name: "a handler and a concurrent update", sql: list(call("credit_or_zero")), schema: handler, lock: updatedBriefly,
		only: outside(aborts, separate, expects, reserves, own),
	},

	// Triggers and constraints
	{
		name: "a BEFORE trigger skips its row", sql: list("INSERT INTO routed VALUES (1)"), tables: "routed",
		schema: withTrigger("routed", "BEFORE INSERT", "INSERT INTO log VALUES (NEW.n); RETURN NULL"),
	},
	{
		name: "an INSTEAD OF trigger", sql: list("INSERT INTO front VALUES (1)"),
		schema: "CREATE VIEW front AS SELECT 1 AS n;" + plpgsql("on_front", "trigger", credit+"; RETURN NEW") +
			"CREATE TRIGGER t INSTEAD OF INSERT ON front FOR EACH ROW EXECUTE FUNCTION on_front()",
	},
	{
		name: "a transition table", sql: list("INSERT INTO batch VALUES (1), (2)"), tables: "batch",
		schema: "CREATE TABLE batch (n int);" + plpgsql("total", "trigger", "INSERT INTO log SELECT sum(n) FROM added; RETURN NULL") +
			"CREATE TRIGGER t AFTER INSERT ON batch REFERENCING NEW TABLE added EXECUTE FUNCTION total()",
	},
	{
		name: "a deferred trigger writes", sql: list("SELECT set_config('app.who', 'ada', true)", "INSERT INTO late VALUES (1)", credit),
		tables: "late",
		schema: withConstraintTrigger("late", deferred, "INSERT INTO log VALUES (current_setting('app.who') || ("+balance+"))"),
	},
	{
		name: "a deferred foreign key", sql: list("INSERT INTO orphan VALUES (9)"), fails: "violates foreign key", tables: "orphan",
		schema: "CREATE TABLE orphan (account int REFERENCES account " + deferred + ")",
	},
	{
		name: "a deferred trigger posts two legs",
		// Only the fast path leaves deferred triggers to the server. The others check each leg by itself.
		except: except(refused(in(onePhase, immediate, reserves, own), "unbalanced")),
		sql:    list("INSERT INTO sale VALUES (5)"), tables: "sale leg", only: outside(decided),
		schema: withConstraintTrigger("leg", deferred, "IF (SELECT sum(n) FROM leg) <> 0 THEN RAISE 'unbalanced'; END IF") +
			withConstraintTrigger("sale", deferred, "INSERT INTO leg VALUES (5); INSERT INTO leg VALUES (-5)"),
	},
	{
		// The catalog shows the same as for the previous case, but checking each line by itself does no harm.
		name: "a deferred trigger posts two lines of a total",
		sql:  list("INSERT INTO invoice VALUES (5)"), tables: "invoice line",
		schema: withConstraintTrigger("line", deferred, "UPDATE account SET n = (SELECT sum(n) FROM line) WHERE id = 1") +
			withConstraintTrigger("invoice", deferred, "INSERT INTO line VALUES (5); INSERT INTO line VALUES (7)"),
	},
	{
		name: "a deferrable trigger is immediate", sql: list("INSERT INTO deposit VALUES (1)", "INSERT INTO log "+balance), tables: "deposit",
		schema: withConstraintTrigger("deposit", "DEFERRABLE", credit),
	},
	{
		name: "an immediate trigger has the name of a deferred one", sql: list("INSERT INTO tip VALUES (1)", "INSERT INTO log "+balance),
		schema: withConstraintTrigger("tip", "DEFERRABLE", credit) + "CREATE TABLE jar (n int CONSTRAINT on_tip UNIQUE " + deferred + ")",
		tables: "tip", only: in(grouped).but(triggered), except: except(differs(in(grouped), `log: 1\d0, 130;`)),
	},
	{
		name: "a deferrable key is immediate", sql: list(call("credit_once"), call("credit_once")), tables: "seen",
		schema: "CREATE TABLE seen (n int UNIQUE DEFERRABLE);" +
			function("credit_once", "INSERT INTO seen VALUES (1); "+credit+"; RETURN 1; EXCEPTION WHEN unique_violation THEN RETURN 0"),
	},
	{
		name: "a trigger compares xmin", sql: list("INSERT INTO tracked VALUES (0)", "UPDATE tracked SET n = n + 1"), schema: history,
		tables: "tracked",
		except: except(differs(inGroupsSavepoint, `log: 0`)),
	},
	{
		name: "a trigger compares xmin after a read", sql: list(balance, "INSERT INTO tracked VALUES (0)", "UPDATE tracked SET n = n + 1"),
		schema: history, tables: "tracked",
		except: except(differs(inGroupsSavepoint, `log: 0`)),
	},

	{
		name: "a trigger compares xmin after a query that writes", sql: list(call("track"), "UPDATE tracked SET n = n + 1"), tables: "tracked",
		schema: function("track", "INSERT INTO tracked VALUES (0); RETURN 1"),
		except: except(differs(inGroupsSavepoint, `log: 0`), differs(in(immediate|separate).but(aborts), `log: 0`)),
	},

	// Settings. A trigger must not choose a role or an empty search path, which would apply to the agent's next statement.
	{
		name: "set_config before a write",
		sql:  list("SELECT set_config('app.who', 'ada', true)", "INSERT INTO log VALUES (current_setting('app.who'))"),
	},
	{
		name: "an empty search path", sql: list("SELECT set_config('search_path', '', true)", "SELECT count(*) FROM public.account"),
		only: outside(triggered),
	},
	{
		name: "SET LOCAL in a function", twice: true, schema: function("travels", "SET LOCAL TimeZone = 'Asia/Tokyo'; RETURN 1"),
		sql: list("INSERT INTO log VALUES (to_timestamp(0))", call("travels"), "INSERT INTO log VALUES (to_timestamp(1))"),
	},
	{
		name: "a trigger sets the search path", twice: true, sql: list("INSERT INTO log VALUES (1)", "INSERT INTO event VALUES (1)"),
		schema: archive, tables: "event archive.log", only: outside(own),
	},
	{
		name: "a trigger sets the search path, with RETURNING", twice: true,
		sql:    list("INSERT INTO log VALUES (1)", "INSERT INTO event VALUES (1) RETURNING n"),
		schema: archive, tables: "event archive.log", only: outside(own),
	},
	{
		name: "a deferred trigger sets the search path", twice: true, sql: list("INSERT INTO log VALUES (1)", "INSERT INTO closing VALUES (1)"),
		schema: withConstraintTrigger("closing", deferred, "SET search_path = archive, public"), tables: "closing archive.log",
		only: outside(own),
	},
	{
		name: "row-level security", twice: true, sql: list("INSERT INTO document VALUES (7), (8)", becomeTenant, "DELETE FROM document"),
		schema: documents, tables: "document", only: outside(triggered),
	},
	{
		name: "row-level security in a query", sql: list(becomeTenant, "SELECT count(*) FROM document"), schema: documents,
		only: outside(triggered),
	},
	{
		name: "row-level security forbids a row", sql: list(becomeTenant, "INSERT INTO document VALUES (8)"), fails: "row-level security",
		schema: documents, tables: "document",
	},

	// Sequences
	{name: "nextval and currval", sql: list("SELECT nextval('number')", "INSERT INTO log VALUES (currval('number'))"), lasting: true},
	{name: "setval", sql: list("SELECT setval('number', 50)", "SELECT nextval('number')"), lasting: true},
	{
		name: "a number before a scalar argument", sql: list(numberInvoice, "DELETE FROM account WHERE id = $1"), args: []any{1},
		plain: "DELETE FROM account WHERE id = 1", lasting: true,
	},
	{
		name: "a number before a list", sql: list(numberInvoice, "DELETE FROM account WHERE id = ANY($1)"), args: []any{[]int{1}},
		plain: "DELETE FROM account WHERE id = 1", lasting: true,
	},
	{
		name: "a number before an array", sql: list(numberInvoice, "INSERT INTO tagged VALUES ($1)"), args: []any{[]int{1, 2}},
		plain: "INSERT INTO tagged VALUES ('{1,2}')", schema: "CREATE TABLE tagged (tags int[])", tables: "tagged", lasting: true,
		only: in(clientSQL),
	},
	{
		name: "a number before a comment", sql: list(numberInvoice, "INSERT INTO log VALUES (0); -- last"), lasting: true,
		only: outside(triggered),
	},
	{
		name: "a number before a rule", sql: list(numberInvoice, "INSERT INTO ruled VALUES (1)"), tables: "ruled", lasting: true,
	},
	{
		name: "a repeated statement skips numbers", twice: true, sql: list(numberInvoice), lasting: true,
		only: in(repeats).but(returnsNothing), except: except(differs(in(repeats), `log: \d, [3-9]]`)),
	},
	{
		name: "currval before nextval", twice: true, sql: list("INSERT INTO log VALUES (last_key())", "SELECT nextval('number')"),
		lasting: true,
		schema:  function("last_key", "RETURN currval('number'); EXCEPTION WHEN object_not_in_prerequisite_state THEN RETURN 0"),
		only:    outside(own, aborts, repeats),
	},

	// Effects that PostgreSQL cannot prepare
	{
		name: "a temporary table", twice: true, sql: list(call("uses_cart")), except: except(cannotPrepare),
		schema: function("uses_cart", "CREATE TEMP TABLE cart ON COMMIT DROP AS SELECT 5 AS n; INSERT INTO log SELECT n FROM cart; RETURN 1"),
	},
	{
		name: "a temporary table that may exist", twice: true, sql: list(call("uses_basket")), except: except(cannotPrepare),
		schema: function("uses_basket", `CREATE TEMP TABLE IF NOT EXISTS basket (n int) ON COMMIT DROP; INSERT INTO basket VALUES (5);
			INSERT INTO log SELECT n FROM basket; RETURN 1`),
	},
	{
		name: "a trigger notifies", sql: list("INSERT INTO job VALUES (1)"), tables: "job", notifies: true, except: except(cannotPrepare),
		schema: withTrigger("job", "AFTER INSERT", "PERFORM pg_notify('jobs', (SELECT count(*)::text FROM job)); RETURN NULL"),
	},
	{
		name: "a query only notifies", sql: list(call("notifies")), notifies: true,
		schema: function("notifies", "NOTIFY jobs, 'new'; RETURN 1"),
		except: except(cannotPrepare, equalNotificationsMerge),
	},
	{
		name: "a query notifies indirectly", sql: list(call("wakes")), notifies: true,
		schema: "CREATE FUNCTION ring() RETURNS void LANGUAGE sql BEGIN ATOMIC SELECT pg_notify('jobs', 'new'); END;" +
			function("wakes", "PERFORM Ring(); RETURN 1"),
		except: except(cannotPrepare, equalNotificationsMerge),
	},
	{
		name: "a query could have notified", sql: list(call("stays_quiet")), notifies: true,
		schema: function("stays_quiet", "IF random() < 0 THEN NOTIFY jobs; END IF; RETURN 1"),
	},
	{
		name: "reading a foreign table", sql: list("SELECT count(*) FROM remote"), schema: foreignTable, readOnly: true,
		except: except(refused(in(own), cannotPrepare.refusal)),
	},
	{
		name:   "a foreign table and pg_sequences",
		sql:    list("SELECT count(*) FROM remote", "SELECT count(last_value) >= 0 AS found FROM pg_sequences"),
		schema: foreignTable, readOnly: true, except: except(refused(in(own), cannotPrepare.refusal)),
	},
	{name: "writing a foreign table", sql: list("INSERT INTO remote VALUES (1)"), schema: foreignTable, except: except(cannotPrepare)},
	{name: "a function writes a foreign table", sql: list(call("send")), schema: foreignTable, except: except(cannotPrepare)},
	{name: "dblink before a write", sql: list(call("send_and_pay")), schema: foreignTable, lasting: true},
}

// equalNotificationsMerge is an exception because the server sends the equal notifications of a transaction once.
var equalNotificationsMerge = differs(in(grouped), `notifications: new]`)
