//go:build integration

package reservations

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func everyWriteRaisesTheVersion(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, cents bigint NOT NULL, owner varchar(9), seen timestamp NULL, lock_version smallint)",
		"INSERT INTO wallet VALUES (1, 100, NULL, NULL, NULL), (2, 100, NULL, NULL, 32767)")
	const file = `
operations:
  pay: {take: wallet.cents, by: id, version: lock_version, touch: seen}
  fund: {give: wallet.cents, by: id, version: lock_version}
  own: {claim: wallet.owner, by: id, version: lock_version}
  open: {insert: wallet, values: [id, cents], version: lock_version}
  forgetful: {give: wallet.cents, by: id}
  deliberate: {give: wallet.cents, by: id, version: false}
`
	report := d.check(file)
	if len(report.Problems)+len(report.Warnings) > 0 || len(report.Notes) != 1 || !strings.Contains(report.Notes[0], "forgetful: if the application") {
		t.Errorf("got %q, %q and %q; want only a note about forgetful", report.Problems, report.Warnings, report.Notes)
	}
	in := d.start(file)
	const version = "SELECT lock_version FROM wallet WHERE id = "
	paid := in.accepts(`{"op":"pay","id":1,"amount":30}`)
	d.expect(version+"1", "1")
	in.commit(paid)
	d.expect(version+"1", "2")
	in.rollBack(in.accepts(`{"op":"pay","id":1,"amount":30}`))
	d.expect(version+"1", "4")
	in.rollBack(in.accepts(`{"op":"own","id":1,"owner":"Ada"}`))
	d.expect(version+"1", "6")
	in.commit(in.accepts(`{"op":"fund","id":2,"amount":1}`))
	d.expect(version+"2", "1")
	in.commit(in.accepts(`{"op":"open","id":3,"cents":0}`))
	d.expect(version+"3", "1")
}

func (d *database) factTable() string { return d.either("assent_change.fact", "assent_v1_fact") }

func (d *database) incidentTable() string {
	return d.either("assent_change.incident", "assent_v1_incident")
}

// listing returns what an agent adds to its list of prepared branches.
func (in *instance) listing() problem.Listed { return in.Resource.(problem.Lister).Problems() }

func conditions(_ *testing.T, d *database) {
	d.exec("CREATE TABLE coupon (id int PRIMARY KEY, n int NOT NULL, tenant int, status varchar(9), until_ timestamp NULL, since date)",
		`INSERT INTO coupon VALUES (1, 9, 10, 'open', '2037-01-01', CURRENT_DATE), (2, 9, 20, 'frozen', '2001-01-01', '2037-01-01'),
			(3, 9, NULL, NULL, NULL, NULL)`)
	file, passes := "operations:\n", []string{}
	for condition, rows := range map[string]string{
		"tenant: {param: t}":                "1",
		"tenant: {not: {param: t}}":         "23",
		"tenant: [{param: t}, null]":        "13",
		"status: {not: frozen}":             "13",
		"status: {not: null}":               "12",
		"status: {not: [frozen, open]}":     "3",
		"status: [frozen, open]":            "12",
		"until_: {after: now}":              "13",
		"until_: {before: now}":             "2",
		"since: {before: now}":              "1",
		"since: {after: now}":               "123",
		"until_: [null, {before: now}]":     "23",
		"tenant: {param: t}, status: [a,b]": "",
	} {
		verb := []string{"take: coupon.n, amount: 1", "read: coupon.n"}[len(passes)%2]
		file += fmt.Sprintf("  op%d: {%s, by: id, if: {%s}}\n", len(passes), verb, condition)
		if strings.Contains(condition, "param") {
			rows += "t"
		}
		passes = append(passes, rows)
	}
	in := d.start(file)
	for op, rows := range passes {
		for _, id := range "123" {
			payload := fmt.Sprintf(`{"op":"op%d","id":%c}`, op, id)
			if strings.Contains(rows, "t") {
				in.vote(prepare(payload), `no .*"t" is missing`)
				payload = strings.Replace(payload, "}", `,"t":10}`, 1)
			}
			if strings.ContainsRune(rows, id) {
				in.rollBack(in.accepts(payload))
			} else {
				in.refuses("condition_failed", payload)
			}
		}
	}
}

func useCountsUpToItsLimit(_ *testing.T, d *database) {
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, quantity int NOT NULL, allocated int NOT NULL, CHECK (allocated BETWEEN 0 AND quantity))",
		"CREATE TABLE coupon (id int PRIMARY KEY, uses bigint NOT NULL, cap bigint)",
		"INSERT INTO stock VALUES (1, 10, 0)", "INSERT INTO coupon VALUES (1, 0, 2), (2, 9223372036854775806, NULL), (3, -1, NULL)")
	in := d.start(`
operations:
  allocate: {use: stock.allocated, by: id}
  redeem: {use: coupon.uses, by: id, amount: 1, max: cap}
`)
	allocate := func(n int) string { return fmt.Sprintf(`{"op":"allocate","id":1,"amount":%d}`, n) }
	first, second := in.accepts(allocate(6)), in.accepts(allocate(4))
	in.refuses("insufficient", allocate(1))
	in.commit(first)
	d.exec("UPDATE stock SET allocated = 3")
	in.rollBack(second)
	d.expect("SELECT allocated FROM stock", "0")

	for id, uses := range map[int]int{1: 2, 2: 1} {
		redeem := fmt.Sprintf(`{"op":"redeem","id":%d}`, id)
		for range uses {
			in.commit(in.accepts(redeem))
		}
		in.refuses("insufficient", redeem)
	}
	in.refuses("invalid_value", `{"op":"redeem","id":3}`)
}

func appendWritesOnlyWhatCommits(_ *testing.T, d *database) {
	serial := d.either("bigserial", "bigint AUTO_INCREMENT")
	d.exec("CREATE TABLE shop (id int PRIMARY KEY)", "INSERT INTO shop VALUES (1)",
		"CREATE TABLE entry (id "+serial+` PRIMARY KEY, account int NOT NULL, shop int, kind varchar(9) NOT NULL CHECK (kind <> ''),
			cents int NOT NULL CHECK (cents <> -13), at timestamp NOT NULL,
			FOREIGN KEY (account) REFERENCES account (id), CONSTRAINT of_shop FOREIGN KEY (shop) REFERENCES shop (id))`,
		"CREATE TABLE memo (id "+serial+" PRIMARY KEY, note varchar(9) NOT NULL CHECK (note <> 'bad'), due date)")
	in := d.start(`
operations:
  pay:
    changes:
      - {take: account.balance, by: id}
      - {append: entry, values: [{id: account}, shop], set: {kind: purchase, cents: {negated: amount}}, touch: at, acknowledge: of_shop}
  note: {append: memo, values: [note, due]}
`)
	pay := func(more string) string { return `{"op":"pay","id":1,` + more + `}` }
	in.rollBack(in.accepts(pay(`"amount":5`)))
	paid := in.accepts(pay(`"amount":30,"shop":1`))
	d.expect("SELECT count(*) FROM entry", "0")
	in.commit(paid)
	in.commit(in.accepts(pay(`"amount":1`)))
	in.refuses("invalid_value", pay(`"amount":13`))
	in.refuses("not_found", pay(`"amount":1,"shop":2`))
	d.expect("SELECT concat(min(kind), sum(cents), ' ', max(id) - min(id)) FROM entry", "purchase-31 1") // no rehearsal has left a gap
	d.expectAccount(1, 69, 0)

	in.commit(in.accepts(`{"op":"note","note":"good"}`))
	in.vote(prepare(`{"op":"note","note":"bad"}`), "no ")
	in.vote(prepare(`{"op":"note","note":"good","due":"2030-02-31"}`), "no ")
	d.expect("SELECT count(*) FROM memo", "1")
}

func insertSetsColumns(_ *testing.T, d *database) {
	d.exec("CREATE TABLE entry (invoice int, kind varchar(9), cents int NOT NULL, PRIMARY KEY (invoice, kind))")
	in := d.start(`
operations:
  charge: {insert: entry, values: invoice, set: {kind: charge, cents: {negated: amount}}}
  refund: {insert: entry, values: invoice, set: {kind: refund, cents: {param: amount}}}
`)
	const charge = `{"op":"charge","invoice":1,"amount":30}`
	in.commit(in.accepts(charge))
	in.refuses("duplicate", charge)
	in.rollBack(in.accepts(`{"op":"refund","invoice":1,"amount":30}`))
	d.expect("SELECT concat(count(*), min(kind), sum(cents)) FROM entry", "1charge-30")
}

// The second agent has no file, so it runs only what the first has stored.
func laterPhasesFindTheirRow(_ *testing.T, d *database) {
	for i, key := range []struct{ columns, first, second string }{
		{"a bigint, b numeric(30,2)", "9007199254740993, 0.10", "9007199254740992, 0.10"},
		{"a varchar(9), b date", `'é,"'' ', '2030-01-02'`, `'é', '2030-01-02'`},
		{"a boolean, b " + d.either("uuid", "binary(16)"), "true, " + d.either("gen_random_uuid()", "x'002c'"), "false, " + d.either("gen_random_uuid()", "x'002c'")},
		{
			"a " + d.either("timestamptz", "datetime(6)") + ", b " + d.either("bytea", "varbinary(9)"),
			"'2030-01-02 03:04:05.000001', 'x'", "'2030-01-02 03:04:05.000002', 'x'",
		},
		{"a time(6), b " + d.either("inet", "year"), "'03:04:05.000001', " + d.either("'::1'", "2030"), "'03:04:05', " + d.either("'::1'", "2030")},
	} {
		named := strings.NewReplacer("@", fmt.Sprint("wallet", i)).Replace
		d.exec(named("CREATE TABLE @ ("+key.columns+", handle varchar(9) NOT NULL UNIQUE, cents int NOT NULL, owner int, PRIMARY KEY (a, b))"),
			named("INSERT INTO @ VALUES ("+key.first+", 'blue', 100, NULL)"))
		in, other := d.start(named(`
operations:
  pay: {changes: [{take: @.cents, by: handle}, {claim: @.owner, by: handle, to: 7}]}
  fund: {give: @.cents, by: handle}
`)), d.start("")
		paid, funded := in.accepts(`{"op":"pay","handle":"blue","amount":60}`), in.accepts(`{"op":"fund","handle":"blue","amount":5}`)
		d.exec(named("UPDATE @ SET handle = 'green'"), named("INSERT INTO @ VALUES ("+key.second+", 'blue', 0, 7)"))
		other.rollBack(paid)
		in.commit(funded)
		d.expect(named("SELECT cents FROM @ WHERE handle = 'green' AND owner IS NULL"), "105")
		d.expect(named("SELECT cents FROM @ WHERE handle = 'blue' AND owner = 7"), "0")
		d.expect("SELECT count(*) FROM "+d.factTable(), "0")
		in.stop()
		other.stop()
	}
}

func incidentsAreListed(t *testing.T, d *database) {
	d.exec("CREATE TABLE purse (member int PRIMARY KEY, cents int NOT NULL, bonus int, lock_version int NOT NULL DEFAULT 0, name varchar(9))",
		"CREATE TABLE card (id "+d.either("serial", "int AUTO_INCREMENT")+" PRIMARY KEY, code varchar(9) NOT NULL UNIQUE, cents float DEFAULT 0.1)",
		"CREATE TABLE seat (name varchar(9) PRIMARY KEY, state varchar(9) NOT NULL)", "INSERT INTO seat VALUES ('4C', 'free')")
	in := d.start(`
operations:
  open: {insert: purse, values: [member, cents]}
  issue: {insert: card, values: code}
  book: {claim: seat.state, by: name, from: free, to: held}
  leave: {claim: seat.state, by: name, from: held, to: free}
`)
	const (
		open, issue = `{"op":"open","member":7,"cents":0}`, `{"op":"issue","code":"x"}`
		book, leave = `{"op":"book","name":"4C"}`, `{"op":"leave","name":"4C"}`
	)
	for _, c := range []struct {
		payloads       []string
		outside        string
		end            func(*participant.Call)
		rows, incident string
	}{
		{[]string{open}, "UPDATE purse SET name = 'Ada', lock_version = 1", in.rollBack, "0", ""},
		{[]string{open}, "UPDATE purse SET cents = cents + 50", in.rollBack, "1", "its row of purse with member = 7 was kept"},
		{[]string{open}, "UPDATE purse SET bonus = 50", in.rollBack, "1", "was kept"},
		{[]string{open}, "UPDATE purse SET cents = cents + 50", in.commit, "1", ""},
		{[]string{issue}, "UPDATE card SET code = 'y'", in.rollBack, "0", ""},
		{[]string{issue}, "UPDATE card SET cents = cents + 1", in.rollBack, "1", "card with code = x was kept"},
		{[]string{book}, "UPDATE seat SET state = 'sold'", in.commit, "0", ""},
		{[]string{book}, "UPDATE seat SET state = 'free'", in.commit, "0", "freed its claim on seat.state with name = 4C"},
		{[]string{book, leave}, "SELECT 1", in.commit, "0", ""},
	} {
		call := in.accepts(c.payloads...)
		d.exec(c.outside)
		c.end(call)
		if got := in.listing().Incidents[call.Transaction]; !strings.Contains(got, c.incident) || c.incident == "" && got != "" {
			t.Errorf("%s beside %s: the incident is %q, want %q", c.payloads, c.outside, got, c.incident)
		}
		d.expect("SELECT (SELECT count(*) FROM purse) + (SELECT count(*) FROM card)", c.rows)
		d.exec("DELETE FROM purse", "DELETE FROM card", "UPDATE seat SET state = 'free'")
	}
	d.expect("SELECT count(*) FROM "+d.factTable(), "0")
	d.exec("DELETE FROM " + d.incidentTable())
	poller.Await(t, "the incidents are gone", func() bool { return len(in.listing().Incidents) == 0 })

	inOnePhase := prepare(book, issue)
	inOnePhase.OnePhase = true
	in.vote(inOnePhase, "(committed|yes)")
	d.expect("SELECT count(*) FROM "+d.factTable(), "0")
}

func roleWithoutFactsKeepsWorking(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, handle int NOT NULL UNIQUE, cents int NOT NULL)", "INSERT INTO wallet VALUES (1, 7, 100)")
	d.start(declaredBank).stop() // creates the agent's tables
	admin, role := *d, "r"+strings.ToLower(rand.Text()[:10])
	account := d.either(role, role+"@'127.0.0.1'")
	grant := func(tables ...string) {
		for _, table := range tables {
			d.exec("GRANT SELECT, INSERT, UPDATE, DELETE, TRIGGER ON " + table + " TO " + account)
		}
	}
	d.exec("CREATE USER " + account)
	grant("wallet", "assent_outcome", "assent_watermark", "assent_cluster")
	d.dsn = strings.Replace(d.dsn, d.either("postgres@", "app@"), role+"@", 1)

	const file, pay = "operations: {pay: {take: wallet.cents, by: handle}}", `{"op":"pay","handle":7,"amount":30}`
	if report := d.check(file); len(report.Problems)+len(report.Warnings) > 0 {
		t.Errorf("--check reports %q and %q", report.Problems, report.Warnings)
	}
	in := d.start(file)
	open := in.accepts(pay)
	if notice := in.listing().ExposedOperations["pay"]; !strings.Contains(notice, "cannot notice") {
		t.Errorf("the notice is %q", notice)
	}
	admin.start(file).stop()
	grant(d.factTable(), d.incidentTable())
	poller.Await(t, "the notice is gone", func() bool { return len(in.listing().ExposedOperations) == 0 })
	in.rollBack(open)
	in.commit(in.accepts(pay))
	d.expect("SELECT cents FROM wallet", "70")
}

func secondLoginCancels(t *testing.T, d *database) {
	named := strings.NewReplacer("#", "r"+strings.ToLower(rand.Text()[:10])).Replace
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, handle int NOT NULL UNIQUE, cents int NOT NULL)",
		"INSERT INTO wallet VALUES (1, 7, 100)",
		named("CREATE ROLE #; CREATE USER #a IN ROLE #; CREATE USER #b IN ROLE #; GRANT ALL ON SCHEMA public TO #; GRANT ALL ON wallet TO #"),
		named("DO $$ BEGIN EXECUTE format('GRANT ALL ON DATABASE %I TO #', current_database()); END $$"),
		named("ALTER DEFAULT PRIVILEGES FOR ROLE #a IN SCHEMA public GRANT ALL ON TABLES TO #"))
	const file = "operations: {pay: {take: wallet.cents, by: handle}}"
	d.dsn = strings.Replace(d.dsn, "postgres@", named("#a@"), 1)
	first := d.start(file)
	const pay = `{"op":"pay","handle":7,"amount":30}`
	paid, paidAgain := first.accepts(pay), first.accepts(pay)
	d.expect("SELECT count(*) FROM "+d.factTable(), "2")
	mayUseFacts := func(role string) (may bool) {
		testkit.NoError(t, d.db.QueryRow("SELECT has_table_privilege($1, 'assent_change.fact', 'SELECT')", named(role)).Scan(&may))
		return may
	}
	if !mayUseFacts("#b") {
		t.Fatal("the group has no access to the facts")
	}

	d.exec(named("CREATE USER #later; CREATE USER #reader"),
		named("GRANT SELECT ON ALL TABLES IN SCHEMA public TO #reader; GRANT ALL ON ALL TABLES IN SCHEMA public TO #later"))
	poller.Await(t, "a later login has access to the facts", func() bool { return mayUseFacts("#later") })
	if mayUseFacts("#reader") {
		t.Error("a role that cannot record outcomes has access to the facts")
	}
	first.stop()
	dsn := d.dsn
	for login, call := range map[string]*participant.Call{"#b@": paid, "#later@": paidAgain} {
		d.dsn = strings.Replace(dsn, named("#a@"), named(login), 1)
		d.start(file).rollBack(call)
	}
	d.expect("SELECT cents FROM wallet", "100")
}

func ownTriggerKeepsNoRow(_ *testing.T, d *database) {
	d.exec("CREATE TABLE purse (id int PRIMARY KEY, cents int NOT NULL, rev int NOT NULL DEFAULT 0)",
		"CREATE FUNCTION revise() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.rev = OLD.rev + 1; RETURN NEW; END'",
		"CREATE TRIGGER revise BEFORE UPDATE ON purse FOR EACH ROW EXECUTE FUNCTION revise()")
	in := d.start("operations: {open: {insert: purse, values: [id, cents]}, pay: {take: purse.cents, by: id, acknowledge: revise}}")
	const open, pay = `{"op":"open","id":1,"cents":100}`, `{"op":"pay","id":1,"amount":30}`
	in.rollBack(in.accepts(open, pay))
	d.expect("SELECT count(*) FROM purse", "0")

	disturbed := in.accepts(open, pay)
	d.exec("UPDATE purse SET cents = cents + 50")
	in.rollBack(disturbed)
	d.expect("SELECT count(*) FROM purse", "1")
}

func triggerOfChildKeepsNoRow(_ *testing.T, d *database) {
	const count = "UPDATE purse SET entries = entries + 1 WHERE id = NEW.purse"
	d.exec("CREATE TABLE purse (id int PRIMARY KEY, cents int NOT NULL, entries int NOT NULL DEFAULT 0)",
		"CREATE TABLE entry (id int PRIMARY KEY, purse int NOT NULL, CONSTRAINT of_purse FOREIGN KEY (purse) REFERENCES purse (id))",
		d.either("CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN "+count+"; RETURN NULL; END'", "SELECT 1"),
		"CREATE TRIGGER tally AFTER INSERT ON entry FOR EACH ROW "+d.either("EXECUTE FUNCTION tally()", count))
	in := d.start(`
operations:
  open: {insert: purse, values: [id, cents], acknowledge: of_purse}
  enter: {insert: entry, values: [id, purse], acknowledge: tally}
`)
	in.rollBack(in.accepts(`{"op":"open","id":1,"cents":100}`, `{"op":"enter","id":1,"purse":1}`))
	d.expect("SELECT count(*) FROM purse", "0")
}

func appendFollowsItsParent(_ *testing.T, d *database) {
	d.exec("CREATE TABLE card (id int PRIMARY KEY, code varchar(9) NOT NULL UNIQUE, cents int NOT NULL)", "INSERT INTO card VALUES (1, 'A', 100)",
		"CREATE TABLE entry (id "+d.either("serial", "int AUTO_INCREMENT")+` PRIMARY KEY, code varchar(9), cents int NOT NULL,
			FOREIGN KEY (code) REFERENCES card (code) ON UPDATE CASCADE)`)
	in := d.start(`
operations:
  fund: {changes: [{give: card.cents, by: code}, {append: entry, values: code, set: {cents: {param: amount}}}]}
  pay: {changes: [{append: entry, values: code, set: {cents: {negated: amount}}}, {take: card.cents, by: code}]}
  look: {changes: [{read: card.cents, by: code}, {append: entry, values: code, set: {cents: 0}}]}
`)
	const look = `{"op":"look","code":"A"}`
	calls := []*participant.Call{
		in.accepts(`{"op":"fund","code":"A","amount":30}`), in.accepts(`{"op":"pay","code":"A","amount":5}`), in.accepts(look),
	}
	in.rollBack(in.accepts(look))
	d.exec("UPDATE card SET code = 'B'", "INSERT INTO card VALUES (2, 'A', 0)")
	for _, call := range calls {
		in.commit(call)
	}
	d.expect("SELECT concat(count(*), ' ', sum(cents)) FROM entry WHERE code = 'B'", "3 25")
	d.expect("SELECT cents FROM card WHERE code = 'B'", "125")
	d.expect("SELECT count(*) FROM "+d.factTable(), "0")

	orphan := in.accepts(look)
	d.exec("DELETE FROM card WHERE id = 2")
	in.cannotEnd(orphan, participant.PhaseCommit, "deleted or replaced")
}

// cannotEnd checks the error with which a decision fails.
func (in *instance) cannotEnd(c *participant.Call, phase participant.Phase, want string) {
	in.t.Helper()
	if _, err := in.Finish(in.t.Context(), decision(c, phase)); err == nil || !strings.Contains(err.Error(), want) {
		in.t.Errorf("got the error %v, want %q", err, want)
	}
}

// Nothing tells a row that REPLACE has written from the next owner of a deleted row's key.
func replacedRowIsReported(_ *testing.T, d *database) {
	d.exec("CREATE TABLE card (id int AUTO_INCREMENT PRIMARY KEY, code varchar(9) NOT NULL UNIQUE, cents int NOT NULL)",
		"INSERT INTO card VALUES (1, 'A', 100)")
	in := d.start("operations: {pay: {take: card.cents, by: code}}")
	paid := in.accepts(`{"op":"pay","code":"A","amount":30}`)
	d.exec("REPLACE INTO card (code, cents) VALUES ('A', 70)")
	in.cannotEnd(paid, participant.PhaseRollback, "deleted or replaced: give its successor the old primary key (row_key in assent_v1_fact)")
	d.expect("SELECT cents FROM card", "70")
	d.exec("UPDATE card SET id = (SELECT row_key FROM assent_v1_fact WHERE txn = '" + paid.Transaction + "')")
	in.rollBack(paid)
	d.expect("SELECT cents FROM card", "100")
}

func unfitPrimaryKeyIsReported(t *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (weight float PRIMARY KEY, handle int NOT NULL UNIQUE, cents int NOT NULL)", "INSERT INTO wallet VALUES (0.1, 7, 100)")
	const file = "operations: {pay: {take: wallet.cents, by: handle}, calm: {take: wallet.cents, by: handle, acknowledge: weight}}"
	const want = "operation pay: a confirm or cancel would change another row if handle moved to it"
	if report := d.check(file); len(report.Problems)+len(report.Warnings) > 0 || len(report.Notes) != 1 || !strings.Contains(report.Notes[0], want) {
		t.Errorf("got %q, %q and %q; want only a note about pay", report.Problems, report.Warnings, report.Notes)
	}
	in := d.start(file)
	if notices := in.listing().ExposedOperations; len(notices) != 1 || !strings.Contains(notices["pay"], want) {
		t.Errorf("the notices are %q", notices)
	}
	in.rollBack(in.accepts(`{"op":"pay","handle":7,"amount":30}`))
	d.expect("SELECT cents FROM wallet", "100")
}

// A release has passed a string to a column of these types, as its bytes.
func insertsStillTakeBytes(_ *testing.T, d *database) {
	d.exec("CREATE TABLE flag (id int PRIMARY KEY, owner int NOT NULL, live bit(1) NOT NULL, spare bit(1), UNIQUE (owner, live))",
		"CREATE TABLE token (id binary(16) PRIMARY KEY, n int NOT NULL UNIQUE)")
	in := d.start(`
operations:
  raise: {insert: flag, values: [id, owner, live, spare]}
  mint: {insert: token, values: [id, n]}
`)
	raise := func(id, owner int, live string) string {
		return fmt.Sprintf(`{"op":"raise","id":%d,"owner":%d,"live":%s}`, id, owner, live)
	}
	for owner, pair := range [][2]string{{`"\u0000"`, `"\u0001"`}, {`""`, `"\u0000\u0001"`}, {"false", "true"}, {"0", "1"}} {
		for bit, value := range pair {
			in.commit(in.accepts(raise(2*owner+bit, owner, value)))
			in.refuses("duplicate", raise(99, owner, value))
		}
	}
	d.expect("SELECT concat(sum(live = id % 2), ' ', count(spare)) FROM flag", "8 0")
	for _, value := range []string{`"yes"`, `"\u0002"`, "2", "[]"} {
		in.refuses("invalid_value", raise(99, 99, `true,"spare":`+value))
	}
	in.commit(in.accepts(`{"op":"mint","id":"sixteen bytes...","n":1}`))
	in.refuses("duplicate", `{"op":"mint","id":"sixteen bytes...","n":2}`)
}

func keyTypeWithoutUsage(t *testing.T, d *database) {
	const file = "operations: {pay: {take: wallet.cents, by: handle}}"
	d.exec("CREATE SCHEMA hidden", "CREATE TYPE hidden.color AS ENUM ('blue')",
		"CREATE TABLE wallet (id hidden.color PRIMARY KEY, handle int NOT NULL UNIQUE, cents int NOT NULL)",
		"INSERT INTO wallet VALUES ('blue', 7, 100)")
	d.start(file).stop() // creates the agent's tables
	role := "r" + strings.ToLower(rand.Text()[:10])
	d.exec("CREATE USER "+role, "GRANT ALL ON ALL TABLES IN SCHEMA public, assent_change TO "+role)
	d.dsn = strings.Replace(d.dsn, "postgres@", role+"@", 1)
	in := d.start(file)
	in.rollBack(in.accepts(`{"op":"pay","handle":7,"amount":30}`))
	d.expect("SELECT cents FROM wallet", "100")
	if notice := in.listing().ExposedOperations["pay"]; !strings.Contains(notice, "USAGE") {
		t.Errorf("the notice is %q", notice)
	}
}

// A release has accepted this operation, which now has more statements than a hand-written one may.
func largestOperationStillRuns(_ *testing.T, d *database) {
	d.exec("CREATE TABLE wallet (id int PRIMARY KEY, handle int NOT NULL UNIQUE, cents int NOT NULL)", "INSERT INTO wallet VALUES (1, 7, 100)")
	in := d.start("operations: {pay: {changes: [" + strings.Repeat("{take: wallet.cents, by: handle}, ", 15) + "{read: wallet.cents, by: handle}]}}")
	in.rollBack(in.vote(prepare(`{"op":"pay","handle":7,"amount":1}`), `yes .*"cents":85`))
	d.expect("SELECT cents FROM wallet", "100")
}

func doubtfulSchemasGetWarnings(t *testing.T, d *database) {
	d.exec("CREATE UNLOGGED TABLE ticket (code int PRIMARY KEY)",
		"CREATE TABLE offer (id int PRIMARY KEY, n int NOT NULL, age int CHECK (age > 0), ends date CONSTRAINT current CHECK (ends >= CURRENT_DATE))",
		"CREATE FUNCTION is_known(int) RETURNS boolean STABLE LANGUAGE sql AS 'SELECT true'",
		"CREATE TABLE item (id int PRIMARY KEY CONSTRAINT known CHECK (is_known(id)), n int NOT NULL)")
	const file = `
operations:
  a: {insert: ticket, values: code}
  b: {give: offer.n, by: id}
  c: {give: item.n, by: id}
  d: {give: offer.n, by: id, acknowledge: current}
  e: {insert: offer, values: [id, n]}
`
	report, in := d.check(file), d.start(file)
	if len(report.Problems) > 0 || len(report.Warnings) != 3 || len(in.listing().ExposedOperations) != 3 {
		t.Fatalf("got %q, %q and %q; want warnings about a, b and c", report.Problems, report.Warnings, in.listing().ExposedOperations)
	}
	for i, want := range []string{"ticket is UNLOGGED", "constraint current depends", "constraint known depends"} {
		if !strings.Contains(report.Warnings[i], want) {
			t.Errorf("got %q, want %q", report.Warnings[i], want)
		}
	}
	in.commit(in.accepts(`{"op":"a","code":1}`))
}

func publicationGetsNoNewTable(t *testing.T, d *database) {
	d.exec("CREATE PUBLICATION reports FOR ALL TABLES")
	in := d.start("operations: {hold: {claim: account.held, by: id, from: 0}}")
	d.expect("SELECT count(*) FROM pg_namespace WHERE nspname = 'assent_change'", "0")
	if notice := in.listing().ExposedOperations["hold"]; !strings.Contains(notice, "logical replicas") {
		t.Errorf("the notice is %q", notice)
	}
}

func rowSecurityNeedsAnExemptRole(_ *testing.T, d *database) {
	d.start(declaredBank).stop() // creates the agent's tables
	role := "r" + strings.ToLower(rand.Text()[:10])
	d.exec("CREATE USER "+role+" BYPASSRLS", "GRANT ALL ON ALL TABLES IN SCHEMA public TO "+role, "ALTER TABLE account ENABLE ROW LEVEL SECURITY")
	d.dsn = strings.Replace(d.dsn, "postgres@", role+"@", 1)
	in := d.start(declaredBank)
	in.commit(in.accepts(debit(1, 30)))
	d.exec("ALTER ROLE " + role + " NOBYPASSRLS")
	in.awaitVote(debit(1, 1), "row-level security")
}

func typesOfMySQL(_ *testing.T, d *database) {
	const id = "0190a8c2-7f3e-7abc-8def-0123456789ab"
	d.exec("CREATE TABLE purse (id binary(16) PRIMARY KEY, cents int NOT NULL, enabled bit(1) NOT NULL, live tinyint(1) unsigned NOT NULL, "+
		"phase tinyint(1) NOT NULL, token binary(16))",
		"CREATE TABLE memo (n int AUTO_INCREMENT PRIMARY KEY, token binary(16))",
		"CREATE TABLE entry (n int AUTO_INCREMENT PRIMARY KEY, purse binary(16) NOT NULL, FOREIGN KEY (purse) REFERENCES purse (id))")
	in := d.start(`
operations:
  open: {insert: purse, values: [id, enabled, token], set: {cents: 100, live: true, phase: 1}, acknowledge: entry_ibfk_1}
  pay: {changes: [{take: purse.cents, by: id, if: [enabled, live]}, {append: entry, values: {id: purse}}]}
  advance: {claim: purse.phase, by: id, from: 1, to: 2}
  jump: {claim: purse.phase, by: id, from: 2}
  close: {claim: purse.enabled, by: id, from: true, to: false}
  note: {append: memo, values: token}
`)
	of := func(op, more string) string { return `{"op":"` + op + `","id":"` + id + `"` + more + `}` }
	for _, malformed := range []string{strings.Repeat("z", 32), id[:35] + "g", id[:32], id[:35] + "-"} {
		in.refuses("invalid_value", of("open", `,"enabled":true,"token":"`+malformed+`"`))
		in.refuses("invalid_value", `{"op":"note","token":"`+malformed+`"}`)
	}
	in.commit(in.accepts(`{"op":"note"}`, `{"op":"note","token":"`+strings.ReplaceAll(id, "-", "")+`"}`))
	d.expect("SELECT concat(count(*), ' ', count(token)) FROM memo", "2 1")
	in.rollBack(in.accepts(of("open", `,"enabled":true,"token":"`+id+`"`)))
	in.commit(in.accepts(of("open", `,"enabled":true,"token":"sixteen bytes..."`)))
	in.commit(in.accepts(of("pay", `,"amount":30`), of("advance", "")))
	in.commit(in.accepts(of("jump", `,"phase":-7`)))
	in.rollBack(in.accepts(of("close", "")))
	in.commit(in.accepts(of("close", "")))
	in.refuses("condition_failed", of("pay", `,"amount":30`))
	d.expect("SELECT concat(hex(purse), ' ', cents, ' ', phase, ' ', token) FROM purse JOIN entry ON id = purse",
		"0190A8C27F3E7ABC8DEF0123456789AB 70 -7 sixteen bytes...")
}
