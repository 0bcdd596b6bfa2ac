//go:build integration

package reservations

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var declaredCases = cases{
	"verbs":                                verbs,
	"the printed form can be pasted":       printedFormCanBePasted,
	"names and values stay text":           namesAndValuesStayText,
	"amounts are bounded":                  amountsAreBounded,
	"a date has one spelling":              dateHasOneSpelling,
	"a claim never leaves its row free":    claimNeverLeavesItsRowFree,
	"a time keeps its offset":              timeKeepsItsOffset,
	"a give is seen by a later take":       giveIsSeenByLaterTake,
	"a role that may not update":           roleThatMayNotUpdate,
	"beside hand-written phases":           besideHandWrittenPhases,
	"a deleted row is reported":            deletedRowIsReported,
	"migrations disable only what misfits": migrationsDisableOnlyWhatMisfits,
	"a locked table does not stop a start": lockedTableDoesNotStopStart,
	"every write raises the version":       everyWriteRaisesTheVersion,
	"conditions":                           conditions,
	"a use counts up to its limit":         useCountsUpToItsLimit,
	"a free reverses a use":                freeReversesUse,
	"a free stops short":                   freeStopsShort,
	"a free waits for an expiry":           freeSeesHoldsAfterItsLock,
	"nulls count as zero":                  nullsCountAsZero,
	"the check says what it cannot know":   checkSaysWhatItCannotKnow,
	"an append writes only what commits":   appendWritesOnlyWhatCommits,
	"an insert sets columns":               insertSetsColumns,
	"later phases find their row":          laterPhasesFindTheirRow,
	"an append follows its parent":         appendFollowsItsParent,
	"an unfit primary key is reported":     unfitPrimaryKeyIsReported,
	"a child's trigger keeps no row":       triggerOfChildKeepsNoRow,
	"incidents are listed":                 incidentsAreListed,
	"a role without facts keeps working":   roleWithoutFactsKeepsWorking,
	"the largest operation still runs":     largestOperationStillRuns,
	"rejections":                           rejections,
	"schemas of frameworks":                schemasOfFrameworks,
	"serial model":                         serialModel,
}

func (s server) runDeclared(t *testing.T, more cases) {
	// This case changes a global setting of MySQL, so it is not parallel.
	t.Run("timestamps need their zone", func(t *testing.T) { timestampsNeedTheirZone(t, s(t)) })
	all := maps.Clone(declaredCases)
	maps.Copy(all, holdCases)
	maps.Copy(all, renameCases)
	maps.Copy(all, more)
	for name, run := range all {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, s(t))
		})
	}
}

func TestDeclaredChangesOnPostgres(t *testing.T) {
	postgresServer(t, false, "max_prepared_transactions = 0").runDeclared(t, cases{
		"a search path selects no other table": searchPathSelectsNoOtherTable,
		"a trigger's settings are reset":       settingsOfTriggerAreReset,
		"a second login cancels":               secondLoginCancels,
		"its own trigger keeps no row":         ownTriggerKeepsNoRow,
		"the type of a key needs no USAGE":     keyTypeWithoutUsage,
		"a publication gets no new table":      publicationGetsNoNewTable,
		"doubtful schemas get warnings":        doubtfulSchemasGetWarnings,
		"row security needs an exempt role":    rowSecurityNeedsAnExemptRole,
		"an invalid row fails before the vote": invalidRowFailsBeforeVote,
		"holds of 0.8.0 are not rewritten":     holdsWithoutPaddedAreNotRewritten,
		"values are not rehearsed":             valuesAreNotRehearsed,
	})
}

func TestDeclaredChangesBehindPgBouncer(t *testing.T) {
	pooled := postgresServer(t, true)
	verbs(t, pooled(t))
	holdsOfUse(t, pooled(t))
	hugeValuesStayOutOfMemory(t, pooled(t))
}

func TestDeclaredChangesOnMySQL(t *testing.T) {
	s := mysqlServer(t)
	t.Run("huge values stay out of memory", func(t *testing.T) { hugeValuesStayOutOfMemory(t, s(t)) })
	s.runDeclared(t, cases{
		"types":                            typesOfMySQL,
		"a one-row update never deadlocks": oneRowUpdateNeverDeadlocks,
		"an open child blocks no sibling":  openChildBlocksNoReference,
		"column privileges suffice":        columnPrivilegesSuffice,
		"inserts still take bytes":         insertsStillTakeBytes,
		"a replaced row is reported":       replacedRowIsReported,
		"triggers are never overlooked":    triggersAreNeverOverlooked,
		"constraints are never overlooked": constraintsAreNeverOverlooked,
	})
}

func (d *database) quote(name string) string {
	mark := d.either(`"`, "`")
	return mark + strings.ReplaceAll(name, mark, mark+mark) + mark
}

// addTrigger adds a trigger that does nothing.
func (d *database) addTrigger(name, event, table string) {
	d.t.Helper()
	if d.kind == "postgres" {
		d.exec("CREATE OR REPLACE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
	}
	d.exec(fmt.Sprintf("CREATE TRIGGER %s AFTER %s ON %s FOR EACH ROW %s", name, event, table, d.either("EXECUTE FUNCTION nothing()", "BEGIN END")))
}

// check is --check.
func (d *database) check(file string) agent.OperationsReport {
	d.t.Helper()
	report, err := d.settings(file).Database.(agent.OperationsChecker).CheckOperations(d.t.Context(), slog.New(slog.DiscardHandler))
	testkit.NoError(d.t, err)
	return report
}

// refuses checks the code with which a branch is refused.
func (in *instance) refuses(code string, payloads ...string) {
	in.t.Helper()
	if v, err := retried(in.t, prepare(payloads...), in.Prepare); err != nil || v.Vote != "no" || v.Code != code {
		in.t.Errorf("%s: vote = %+v, %v; want the code %q", payloads, v, err, code)
	}
}

func (in *instance) accepts(payloads ...string) *participant.Call {
	in.t.Helper()
	return in.vote(prepare(payloads...), "yes")
}

// awaitVote repeats a branch until its vote and reason contain want. It rolls back each attempt.
func (in *instance) awaitVote(payload, want string) {
	in.t.Helper()
	poller.Eventually(in.t, func() error {
		c := prepare(payload)
		v, err := retried(in.t, c, in.Prepare)
		testkit.NoError(in.t, err)
		in.rollBack(c)
		if got := v.Vote + " " + v.Reason; !strings.Contains(got, want) {
			return fmt.Errorf("%s: vote = %q, want %q", payload, got, want)
		}
		return nil
	})
}

const declaredBank = `
operations:
  debit: {take: account.balance, by: {account: id}}
  credit: {give: account.balance, by: {account: id}}
`

const everyVerb = declaredBank + `
  balance: {read: account.balance, by: id, example: {id: 1}}
  spend: {take: card.amount, by: code, if: is_active, touch: used}
  book: {claim: seat.guest, by: name, example: {name: 1A, guest: Ada}}
  redeem:
    changes:
      - {claim: card.is_active, by: code, from: true, to: false}
      - {insert: card_use, values: [code, customer, note], touch: at}
  withdraw: {changes: [{take: account.balance, by: id}, {read: account.balance, by: id}]}
  allocate: {use: shelf.allocated, by: id, max: quantity, hold: 1h}
  cancel: {free: shelf.allocated, by: id}
  rate: {append: rating, values: stars}
  note: {insert: card_use, values: [code, customer], touch: at}
`

func (d *database) withCards() {
	d.exec("CREATE TABLE card (code varchar(8) PRIMARY KEY, amount numeric(12,2), is_active boolean NOT NULL, used timestamp NULL)",
		"INSERT INTO card (code, amount, is_active) VALUES ('a', 10, true), ('off', 10, false), ('empty', NULL, true)",
		"CREATE TABLE card_use (code varchar(8), customer int, note text, at timestamp NOT NULL, PRIMARY KEY (code, customer))",
		"CREATE TABLE seat (name varchar(8) PRIMARY KEY, guest varchar(20))", "INSERT INTO seat VALUES ('1A', NULL)",
		"CREATE TABLE shelf (id int PRIMARY KEY, quantity int NOT NULL, allocated int NOT NULL)", "INSERT INTO shelf VALUES (1, 5, 0)",
		"CREATE TABLE rating (id serial PRIMARY KEY, stars int NOT NULL)")
}

func verbs(_ *testing.T, d *database) {
	d.withCards()
	in := d.start(everyVerb)
	in.rollBack(in.vote(prepare(`{"op":"book","name":"1A","guest":"Ada"}`), `yes \[\]$`))
	in.rollBack(in.vote(prepare(credit(2, 1), `{"op":"withdraw","id":1,"amount":1}`),
		regexp.QuoteMeta(`yes [null {"statements":[{"row_count":1,"rows":[{"balance":99}]}]}]`)))
	exerciseVerbs(d, in)
}

// printedFormCanBePasted deploys that form to a database that lacks the agent's tables.
func printedFormCanBePasted(t *testing.T, d *database) {
	d.withCards()
	d.start(everyVerb).stop() // creates the agent's tables
	report := d.check(everyVerb)
	var schema string
	testkit.NoError(t, d.db.QueryRow(d.either("SELECT current_schema()", "SELECT DATABASE()")).Scan(&schema))
	if strings.Contains(report.Derived, d.quote(schema)) || strings.Contains(report.Derived, `"schema"`) {
		t.Errorf("the printed form names %s, which the file does not:\n%s", schema, report.Derived)
	}
	if named := d.check("operations: {a: {take: " + schema + ".card.amount, by: code}}").Derived; !strings.Contains(named, d.quote(schema)) {
		t.Errorf("the printed form omits %s, which the file names:\n%s", schema, named)
	}
	d.exec("DROP TABLE "+d.factTable()+", "+d.incidentTable()+", "+d.holdTable(), "DELETE FROM assent_outcome WHERE txn LIKE 'op:%'")
	if pasted := d.check(report.Derived); len(report.Problems)+len(report.Warnings)+len(pasted.Problems) > 0 || pasted.Derived != "" {
		t.Fatalf("the file has the problems %q, and what was derived has %q:\n%s", report.Problems, pasted.Problems, report.Derived)
	}
	in := d.start(report.Derived)
	in.commits(`{"op":"allocate.hold","hold":"cart","id":1,"amount":2}`)
	d.age("name = 'cart'")
	d.awaitHolds(0)
	d.expect("SELECT allocated FROM shelf", "0")
	exerciseVerbs(d, in)
}

func exerciseVerbs(d *database, in *instance) {
	transfer := in.accepts(debit(1, 30), credit(2, 30))
	d.expectAccount(1, 70, 0)
	d.expectAccount(2, 100, 0)
	in.refuses("insufficient", debit(1, 71))
	in.refuses("not_found", debit(3, 1))
	in.refuses("not_found", credit(3, 1))
	in.commit(transfer)
	d.expectAccount(2, 130, 0)
	canceled := in.accepts(debit(1, 70))
	d.exec("UPDATE account SET balance = balance + 5 WHERE id = 1")
	in.rollBack(canceled)
	in.commit(in.vote(prepare(`{"op":"balance","id":1}`), `yes .*"rows":\[\{"balance":75\}\]`))
	in.refuses("not_found", `{"op":"balance","id":3}`)

	in.refuses("condition_failed", `{"op":"spend","code":"off","amount":1}`)
	in.refuses("null_value", `{"op":"spend","code":"empty","amount":1}`)
	spend := in.accepts(`{"op":"spend","code":"a","amount":0.01}`)
	d.expect("SELECT count(used) FROM card", "0")
	in.commit(spend)
	d.expect("SELECT amount FROM card WHERE used IS NOT NULL", "9.99")

	const book = `{"op":"book","name":"1A","guest":"Ada"}`
	in.rollBack(in.accepts(book))
	overwritten := in.accepts(book)
	d.exec("UPDATE seat SET guest = 'Grace'")
	in.rollBack(overwritten)
	d.expect("SELECT guest FROM seat", "Grace")
	in.refuses("taken", book)

	const redeem = `{"op":"redeem","code":"a","customer":7}`
	in.rollBack(in.accepts(redeem))
	d.expect("SELECT count(*) FROM card_use", "0")
	in.commit(in.accepts(redeem))
	in.refuses("taken", redeem)
	in.refuses("duplicate", `{"op":"note","code":"a","customer":7}`)
	d.expect("SELECT count(*) FROM card_use", "1")

	in.commits(`{"op":"allocate","id":1,"amount":2}`)
	in.commits(`{"op":"allocate.hold","hold":"a","id":1,"amount":1}`, `{"op":"allocate.hold","hold":"b","id":1,"amount":2}`)
	in.refuses("insufficient", `{"op":"allocate","id":1,"amount":1}`)
	in.rollBack(in.accepts(`{"op":"cancel","id":1,"amount":1}`))
	d.expect("SELECT allocated FROM shelf", "5")
	in.commits(`{"op":"cancel","id":1,"amount":3}`)
	d.expect("SELECT concat(allocated, ' ', kind) FROM shelf, "+d.incidentTable(), "3 free_short")
	in.commits(`{"op":"allocate.keep","hold":"a","id":1,"amount":1}`, `{"op":"allocate.release","hold":"b","id":1}`)
	d.expect("SELECT allocated FROM shelf", "1")

	in.rollBack(in.accepts(`{"op":"rate","stars":1}`))
	in.commits(`{"op":"rate","stars":5}`)
	d.expect("SELECT sum(stars) FROM rating", "5")
}

func namesAndValuesStayText(_ *testing.T, d *database) {
	schema := "S " + rand.Text()
	table := d.quote(schema) + "." + d.quote("a.b\"c`d'; -- ?")
	d.exec("CREATE SCHEMA "+d.quote(schema),
		fmt.Sprintf("CREATE TABLE %s (%s varchar(40), %s int, %s int NOT NULL CHECK (%[4]s >= 0), state varchar(40), PRIMARY KEY (%[2]s, %[3]s))",
			table, d.quote("the key"), d.quote("order"), d.quote("größe")),
		"INSERT INTO "+table+" VALUES ('x'' OR ''1''=''1', 1, 10, 'it''s free'), ('y', 1, 10, 'it''s free')")
	in := d.start(strings.ReplaceAll(`
operations:
  take:
    take: TABLE.größe
    by: [order, the key]
  mark:
    claim: TABLE.state
    by: ['"the key"', ORDER]
    from: it's free
    to: \'; DROP TABLE account; --
`, "TABLE.", schema+".\"a.b\"\"c`d'; -- ?\"."))
	const row = `"the_key":"x' OR '1'='1"`
	in.commit(in.accepts(`{"op":"take","order":1,"amount":3,` + row + `}`))
	marked := in.accepts(`{"op":"mark","ORDER":1,` + row + `}`)
	d.expect("SELECT state FROM "+table+" WHERE "+d.quote("größe")+" = 7", `\'; DROP TABLE account; --`)
	in.rollBack(marked)
	d.expect("SELECT sum("+d.quote("größe")+") FROM "+table+" WHERE state = 'it''s free'", "17")
}

func amountsAreBounded(_ *testing.T, d *database) {
	d.exec("CREATE TABLE tank (id int PRIMARY KEY, level smallint NOT NULL CHECK (level > 10), price numeric(12,2) NOT NULL, spare smallint)",
		"INSERT INTO tank VALUES (1, 16767, 1, 0), (2, 12, 1, 0)")
	in := d.start(`
operations:
  fill: {give: tank.level, by: id}
  drain: {take: tank.level, by: id, amount: 1}
  pay: {take: tank.price, by: id, amount: price}
  flood: {changes: [{give: tank.spare, by: id, max_amount: 10000}, {give: tank.spare, by: id, max_amount: 10000}]}
`)
	for payload, want := range map[string]string{
		`{"op":"fill","id":1,"amount":0}`:   "must be at least 1",
		`{"op":"fill","id":1,"amount":17}`:  "must be at most 16",
		`{"op":"fill","id":1,"amount":1.5}`: "is not of type integer",
		`{"op":"pay","id":1,"price":0.015}`: "must have at most 2 decimal places",
		`{"op":"pay","id":1,"price":-1}`:    "must be at least 0.01",
	} {
		in.vote(prepare(payload), "no .*"+want)
	}
	const fill, drain = `{"op":"fill","id":1,"amount":16}`, `{"op":"drain","id":2}`
	first, second := in.accepts(fill), in.accepts(fill)
	in.commit(first)
	in.refuses("overflow", fill)
	in.commit(second)
	in.commit(in.accepts(drain))
	in.refuses("insufficient", drain) // by the table's own bound
	const flood = `{"op":"flood","id":1,"amount":10000}`
	in.commit(in.accepts(flood))
	in.refuses("overflow", flood)
}

func dateHasOneSpelling(_ *testing.T, d *database) {
	d.exec("CREATE TABLE booking (room int, night date, PRIMARY KEY (room, night))")
	in := d.start("operations: {stay: {insert: booking, values: [room, night]}}")
	in.refuses("invalid_value", `{"op":"stay","room":1,"night":"2030-1-2"}`)
	in.rollBack(in.accepts(`{"op":"stay","room":1,"night":"2030-01-02"}`))
	d.expect("SELECT count(*) FROM booking", "0")
}

func claimNeverLeavesItsRowFree(_ *testing.T, d *database) {
	d.exec("CREATE TABLE seat (id int PRIMARY KEY, guest char(9) NOT NULL)", "INSERT INTO seat VALUES (1, '')")
	in := d.start(`operations: {book: {claim: seat.guest, by: id, from: ""}}`)
	in.refuses("invalid_value", `{"op":"book","id":1,"guest":""}`)
	in.refuses("invalid_value", `{"op":"book","id":1,"guest":" "}`)
	in.commit(in.accepts(`{"op":"book","id":1,"guest":"Ada"}`))
}

func timeKeepsItsOffset(_ *testing.T, d *database) {
	d.exec("CREATE TABLE visit (id int PRIMARY KEY, at " + d.either("timestamp(3)", "datetime(3)") + ")")
	in := d.start("operations: {plan: {insert: visit, values: [id, at]}}")
	plan := func(at string) string { return `{"op":"plan","id":1,"at":` + at + `}` }
	for _, at := range []string{`null`, `"2030-01-02"`, `"2030-01-02 10:00"`, `"2030-01-02T10:00:00.000Z"`, `"2030-01-02T10:00:00+00:00"`} {
		in.rollBack(in.accepts(plan(at)))
	}
	if d.kind == "postgres" {
		for _, at := range []string{`"2030-01-02T10:00:00+02:00"`, `"2030-01-02 10:00:00.5 -0030"`, `"2030-01-02 10:00+10"`} {
			in.refuses("invalid_value", plan(at))
		}
		return
	}
	in.commit(in.accepts(plan(`"2030-01-02T10:00:00+02:00"`)))
	d.expect("SELECT hour(convert_tz(at, @@time_zone, '+00:00')) FROM visit", "8")
}

func giveIsSeenByLaterTake(_ *testing.T, d *database) {
	in := d.start(`
operations:
  allocate: {give: account.held, by: id}
  pick: {take: account.balance, by: id, min: held}
`, "--no-rehearsals")
	const allocate = `{"op":"allocate","id":1,"amount":60}`
	in.rollBack(in.accepts(allocate, `{"op":"pick","id":1,"amount":40}`))
	in.refuses("insufficient", allocate, `{"op":"pick","id":1,"amount":41}`)
}

func roleThatMayNotUpdate(t *testing.T, d *database) {
	d.start(declaredBank).stop() // creates the agent's tables
	role := "r" + strings.ToLower(rand.Text()[:10])
	if d.kind == "postgres" {
		d.exec("CREATE ROLE "+role+" LOGIN", "GRANT ALL ON ALL TABLES IN SCHEMA public TO "+role, "REVOKE UPDATE ON account FROM "+role)
		d.dsn = strings.Replace(d.dsn, "postgres@", role+"@", 1)
	} else {
		account := role + "@'127.0.0.1'"
		d.exec("CREATE USER "+account, "GRANT CREATE, SELECT, INSERT, DELETE, TRIGGER ON * TO "+account)
		for _, table := range []string{"assent_outcome", "assent_watermark", "assent_cluster"} {
			d.exec("GRANT UPDATE ON " + table + " TO " + account)
		}
		d.dsn = strings.Replace(d.dsn, "app", role, 1)
	}
	in := d.start(declaredBank, "--no-rehearsals")
	for range 2 {
		in.vote(prepare(credit(1, 5)), "no .*denied")
	}
}

func besideHandWrittenPhases(_ *testing.T, d *database) {
	in := d.start(bank + "  fee: {take: account.balance, by: {account: id}, amount: 1}\n")
	const fee = `{"op":"fee","account":1}`
	in.rollBack(in.accepts(debit(1, 30), fee, credit(2, 30)))
	in.commit(in.accepts(debit(1, 30), fee, credit(2, 30)))
	d.expectAccount(1, 69, 0)
	d.expectAccount(2, 130, 0)
}

func deletedRowIsReported(_ *testing.T, d *database) {
	in := d.start(declaredBank)
	c := in.accepts(credit(1, 30))
	d.exec("DELETE FROM account WHERE id = 1")
	in.cannotEnd(c, participant.PhaseCommit, "confirm of credit")
	d.exec("INSERT INTO account VALUES (1, 0, 0)")
	in.commit(c)
	d.expectAccount(1, 30, 0)
}

func migrationsDisableOnlyWhatMisfits(t *testing.T, d *database) {
	const file, fill = declaredBank + "  fill: {give: tank.level, by: id}\n", `{"op":"fill","id":1,"amount":1000}`
	in := d.start(file)
	in.vote(prepare(fill), `no .*fill is disabled.*line 5: operation fill: there is no table "tank"`)
	open := in.accepts(debit(1, 30))

	d.exec("CREATE TABLE tank (id int PRIMARY KEY, level smallint NOT NULL)", "INSERT INTO tank VALUES (1, 0)")
	d.addTrigger("audit", "UPDATE", "account")
	in.awaitVote(debit(1, 1), "the trigger audit")
	in.awaitVote(fill, "must be at most 16")
	in.stop()

	in = d.start(file)
	disabled := in.listing().DisabledOperations
	if len(disabled) != 2 || !strings.Contains(disabled["debit"], "acknowledge: [audit]") {
		t.Errorf("disabled: %q, want debit and credit", disabled)
	}
	in.rollBack(open)
	d.expectAccount(1, 100, 0)

	d.exec(d.either("DROP TRIGGER audit ON account", "DROP TRIGGER audit"),
		d.either("ALTER TABLE tank ALTER level TYPE int", "ALTER TABLE tank MODIFY level int NOT NULL"))
	in.awaitVote(fill, "yes")
	in.awaitVote(debit(1, 1), "yes")
}

// A migration may wait for a reservation that only the agent can end.
func lockedTableDoesNotStopStart(t *testing.T, d *database) {
	d.exec("CREATE TABLE tank (id int PRIMARY KEY, level int NOT NULL CHECK (level >= 0))", "INSERT INTO tank VALUES (1, 0)")
	migration, err := d.db.Conn(t.Context())
	testkit.NoError(t, err)
	defer migration.Close()
	_, err = migration.ExecContext(t.Context(), d.either("BEGIN; LOCK tank", "LOCK TABLES tank WRITE"))
	testkit.NoError(t, err)
	in := d.start(declaredBank+"  fill: {give: tank.level, by: id}\n", "--lock-timeout=1s")
	in.commit(in.accepts(debit(1, 30)))
	_, err = migration.ExecContext(t.Context(), d.either("COMMIT", "UNLOCK TABLES"))
	testkit.NoError(t, err)
	in.commit(in.accepts(`{"op":"fill","id":1,"amount":5}`))
}

func searchPathSelectsNoOtherTable(_ *testing.T, d *database) {
	d.exec("CREATE SCHEMA other", "CREATE TABLE other.account AS SELECT * FROM account")
	in := d.start(declaredBank + `
  enter:
    locks: [{key: tenant, mode: shared}]
    reserve: [{sql: "SELECT set_config('search_path', 'other, public', true)"}]
`)
	in.commit(in.accepts(`{"op":"enter"}`, debit(1, 30), credit(2, 30)))
	d.expect("SELECT string_agg(balance::text, ' ' ORDER BY id) FROM account", "70 130")
	d.expect("SELECT string_agg(balance::text, ' ' ORDER BY id) FROM other.account", "100 100")
}

func settingsOfTriggerAreReset(_ *testing.T, d *database) {
	d.exec(`CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF current_setting('app.mark', true) = 'set' THEN RAISE 'the setting has leaked'; END IF;
			PERFORM set_config('app.mark', 'set', false);
			RETURN NULL;
		END $$`,
		"CREATE TRIGGER mark AFTER UPDATE ON account FOR EACH ROW WHEN (NEW.balance < OLD.balance) EXECUTE FUNCTION mark()")
	in := d.start("operations: {debit: {take: account.balance, by: {account: id}, acknowledge: mark}}")
	for range 3 {
		in.commit(in.accepts(debit(1, 1)))
	}
}

// A sequence counts the updates, including those that are rolled back.
func valuesAreNotRehearsed(_ *testing.T, d *database) {
	d.exec("CREATE SEQUENCE updates", "CREATE TABLE member (name text PRIMARY KEY, points int NOT NULL, CHECK (nextval('updates') > 0))",
		"INSERT INTO member VALUES ('a', 0), ('b', 0), ('c', 0)", "ALTER SEQUENCE updates RESTART")
	in := d.start("operations: {award: {give: member.points, by: name}}")
	for i, name := range []string{"a", "b", "c"} {
		in.commit(in.accepts(fmt.Sprintf(`{"op":"award","name":%q,"amount":%d}`, name, i+1)))
	}
	d.expect("SELECT last_value FROM updates", "4")
}

func triggersAreNeverOverlooked(t *testing.T, d *database) {
	d.addTrigger("audit", "UPDATE", "account")
	role := "r" + strings.ToLower(rand.Text()[:10])
	d.exec("CREATE USER "+role+"@'127.0.0.1'", "GRANT SELECT, INSERT, UPDATE, DELETE ON * TO "+role+"@'127.0.0.1'")
	d.dsn = strings.Replace(d.dsn, "app", role, 1)
	if problems := d.check(declaredBank).Problems; len(problems) != 2 || !strings.Contains(problems[0], "trigger") {
		t.Errorf("got %q, want both operations rejected", problems)
	}
	d.exec("DROP TRIGGER audit", "GRANT TRIGGER ON * TO "+role+"@'127.0.0.1'")
	if problems := d.check(declaredBank).Problems; len(problems) > 0 {
		t.Error(problems)
	}
}

// What information_schema shows depends on the level at which privileges were granted.
func constraintsAreNeverOverlooked(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, note text COMMENT 'it''s no CHECK (n < 5), (', n int CHECK (n >= 0), capped int, "+
		"CONSTRAINT `the cap` CHECK (note <> 'a''), b' AND capped <= 100))", "INSERT INTO wallet VALUES (1, '', 0, 0)",
		"CREATE TABLE pair (id int PRIMARY KEY, n int, twice tinyint AS (2 * n) STORED)")
	d.start(declaredBank).stop() // creates the agent's tables
	role := "r" + strings.ToLower(rand.Text()[:10])
	account := role + "@'127.0.0.1'"
	d.exec("CREATE USER "+account, "GRANT SELECT (id, n), UPDATE (n) ON pair TO "+account)
	for _, table := range []string{"account", "wallet", "assent_outcome", "assent_watermark", "assent_cluster"} {
		d.exec("GRANT SELECT, INSERT, UPDATE, DELETE, TRIGGER ON " + table + " TO " + account)
	}
	d.dsn = strings.Replace(d.dsn, "app", role, 1)
	problems := d.check(`
operations:
  a: {give: wallet.capped, by: id}
  b: {give: wallet.n, by: id}
  c: {give: pair.n, by: id}
`).Problems
	if len(problems) != 2 || !strings.Contains(problems[0], "the cap is not just") || !strings.Contains(problems[1], "SELECT on the whole table") {
		t.Errorf("got %q, want a and c rejected", problems)
	}

	in := d.start(bank + `
  fill:
    locks: [wallet]
    reserve: [{sql: "SELECT 1"}]
    confirm: [{sql: "UPDATE wallet SET capped = capped + 60"}]
`)
	in.commit(in.accepts(`{"op":"fill"}`))
	in.vote(prepare(`{"op":"fill"}`), "no .*the cap")
}
