//go:build integration

package reservations

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// rule is a table, a declaration on it, and a part of the error. @ stands for the table's name.
type rule struct {
	columns     string // after the primary key, id
	more        string // statements, separated by semicolons
	declaration string
	want        string // empty if it must be accepted; $ stands for the end
}

const (
	takeN     = "take: @.n, by: id"
	claimN    = "claim: @.n, by: id"
	insertID  = "insert: @, values: id"
	useN      = "use: @.n, by: id"
	freeN     = "free: @.n, by: id"
	appendN   = "append: a@, values: n"
	notABound = "is not just a lower bound"
)

var commonRules = []rule{
	{"n int", "", "take: @.m, by: id", `has no column "m" (did you mean "n"?)`},
	{"n int", "", "take: no_@.n, by: id", "there is no table"},
	{"n int", "CREATE VIEW v@ AS SELECT * FROM @", "read: v@.n, by: id", "is a view"},
	{"n int", "", "take: @.n, by: n", "n is not a unique key of @: write by: id"},
	{"n int, at timestamp(3) NOT NULL UNIQUE", "", "take: @.n, by: at", "cannot be locked reliably"},
	{"n double precision", "", takeN, "use an integer or decimal column"},
	{"n smallint", "", takeN + ", max_amount: 20000", "up to 16383"},
	{"n int", "", takeN + ", amount: 0.5", "a multiple of 1"},
	{"n int CHECK (n <= 300)", "", takeN, notABound},
	{"n int CHECK (n BETWEEN 0 AND 300)", "", "give: @.n, by: id", notABound},
	{"n int CHECK (n >= 0 AND n <> 13)", "", takeN, notABound},
	{"n int CHECK (NOT (n >= 300))", "", takeN, notABound},
	{"n int, m int, CHECK (m >= n)", "", takeN, notABound},
	{"n int, m int, CHECK (n + m >= 0)", "", takeN, notABound},
	{"n int, s varchar(9), CHECK (s <> 'it''s' OR n < 5)", "", takeN, notABound},
	{"größe int CHECK (größe < 5)", "", "take: @.größe, by: id", notABound},
	{"n int, m int, CHECK (n >= m AND m >= 0 AND m < 9)", "", takeN, ""},
	{"n numeric(12,2) CHECK (n > -100.5), CHECK (-200 <= n)", "", takeN, ""},
	{"n bigint CHECK (n IS NULL OR n >= -5), s varchar(9) CHECK (s <> 'n')", "", takeN, ""},
	{"n int UNIQUE", "", takeN, "the unique index"},
	{"n int, FOREIGN KEY (n) REFERENCES account (id)", "", takeN, "the foreign key"},
	{"n int, twice int GENERATED ALWAYS AS (2 * n) STORED", "", takeN, "the generated column twice uses n"},
	{"n int, twice int GENERATED ALWAYS AS (2 * n) STORED", "", "take: @.twice, by: id", "twice is generated"},
	{"n int", "", takeN + `, if: "n > (SELECT 1)"`, "if takes no SQL"},
	{"n int, m int", "", takeN + ", if: m", "for a boolean column"},
	{"n int, m int", "", takeN + ", if: {m: 1; DROP TABLE account}", "is not a value of m"},
	{"n int, m int", "", takeN + ", touch: m", "name a timestamp or date column"},
	{"n int, at date UNIQUE", "", takeN + ", touch: at", "remove it from touch"},
	{"n int", "", "claim: @.id, by: id, from: 1, to: 2", "setting it back could fail"},
	{"n int, m int, UNIQUE (m, n)", "", claimN, "setting it back could fail"},
	{"n int, m int, CHECK (n IS NOT NULL OR m = 0)", "", claimN, "setting it back could fail"},
	{"n int CHECK (n < 9), FOREIGN KEY (n) REFERENCES account (id)", "", claimN, ""},
	{"n int NOT NULL", "", claimN, "give the value of a free row"},
	{"n int", "", "changes: [{" + takeN + "}, {" + claimN + "}]", "also changes n"},
	{"n int, m int NOT NULL UNIQUE", "", "changes: [{" + takeN + "}, {read: @.n, by: m}]", "use one key for both"},
	{"n int, m int", "", "changes: [{give: @.m, by: id}, {" + takeN + ", min: m}]", "put it before that change"},
	{"n int UNIQUE", "", "insert: @, values: n", "no NOT NULL unique key"},
	{"n int NOT NULL", "", insertID, "n is NOT NULL and has no default"},
	{"n int", "CREATE TABLE c@ (p int, CONSTRAINT f@ FOREIGN KEY (p) REFERENCES @ (id))", insertID, "add acknowledge: [f@]"},
	{"n int", "CREATE TABLE c@ (p int, CONSTRAINT f@ FOREIGN KEY (p) REFERENCES @ (id))", insertID + ", acknowledge: f@", ""},
	{"n int", "CREATE TABLE c@ (p int, CONSTRAINT f@ FOREIGN KEY (p) REFERENCES @ (id))", takeN, ""},
	{"n int, m int NOT NULL", "", "take: @.n, by: [id, m]", "test each other column with if"},
	{"n int, m int", "", takeN + ", if: {m: {after: now}}", "needs a timestamp or date"},
	{"n int, m float", "", takeN + ", if: {m: {param: m}}", "cannot be compared exactly"},
	{"n int, v date", "", takeN + ", version: v", "name an integer column"},
	{"n int, v int CHECK (v < 9)", "", takeN + ", version: v", "raising it could fail"},
	{"n int", "", takeN + ", version: id", "raising it could fail"},
	{"n int, v int CHECK (v >= 0)", "", takeN + ", version: v", ""},
	{"n int", "", useN, "use needs a limit"},
	{"n int CHECK (n <= 300)", "", useN, ""},
	{"n int, m int, CHECK (n >= 0 AND (m IS NULL OR n <= m))", "", useN + ", max: m", ""},
	{"n int CHECK (n > 0)", "", useN + ", max: 9", "is not just an upper bound"},
	{"n int, m int, CHECK (n >= m)", "", useN + ", max: 9", "is not just an upper bound"},
	{"n int CHECK (n NOT BETWEEN 1 AND 5)", "", useN + ", max: 9", "is not just an upper bound"},
	{"n int UNIQUE", "", useN + ", max: 9", "is not just an upper bound"},
	{"n int", "", "changes: [{give: @.n, by: id}, {" + useN + ", max: 9}]", "put it before that change"},
	{"n int, m int, CHECK (n >= 0 AND n <= m)", "", freeN, ""},
	{"n int CHECK (n IS NULL OR n >= 0)", "", "give: @.n, by: id, nulls: zero", ""},
	{"n int CHECK (n >= 10)", "", "give: @.n, by: id, nulls: zero", "adding to NULL could fail"},
	{"n int, m int, CHECK (n IS NULL OR m = 1)", "", takeN + ", nulls: zero", "adding to NULL could fail"},
	{"n int CHECK (n > 0)", "", freeN, "is not just an upper bound"},
	{"n int UNIQUE", "", freeN, "is not just an upper bound"},
	{"n double precision", "", freeN, "use an integer or decimal column"},
	{"n int", "", "changes: [{" + freeN + "}, {" + useN + ", max: 9}]", "put it before that change"},
	{"n int", "", "changes: [{" + useN + ", max: 9}, {" + freeN + "}]", ""},
	{"n int", "", "append: @, values: [id, n]", "could be a duplicate"},
	{"n int", "CREATE TABLE a@ (id serial, n int UNIQUE)", appendN, "could be a duplicate"},
	{"n int", "CREATE TABLE a@ (id serial, n int UNIQUE)", appendN, "or write the phases by hand"},
	{"n int", "CREATE TABLE a@ (id serial, n int NOT NULL UNIQUE)", appendN, "or use insert with n in values"},
	{"n int", "CREATE TABLE a@ (id serial, n int, m int UNIQUE, UNIQUE (n, m))", appendN, ""},
	{"n int", "CREATE TABLE a@ (id serial, n int, m int UNIQUE)", appendN + ", set: {m: null}", ""},
	{"n int", "CREATE TABLE a@ (id serial, n int, m int DEFAULT 0 UNIQUE)", appendN, "could be a duplicate"},
	{"n int", "CREATE TABLE a@ (id serial PRIMARY KEY, n int)", "insert: a@, values: n", "to the table, or use append"},
	{"n int UNIQUE", "", "insert: @, values: n", "add id to values$"},
	{"n int CHECK (n <= 300)", "", takeN, "write use and free"},
	{"n int CHECK (n <> 13)", "", takeN, "decision: write the phases by hand"},
	{"n int, m int, CHECK (m IS NULL OR n <= m)", "", useN, "add max with a number or a column$"},
	{"n int, at timestamp(3) NOT NULL UNIQUE", "", "take: @.n, by: n", "write by: id$"},
	{"n int, v timestamp NULL", "", takeN + ", version: v", "have the application lock by that column$"},
	{"n int", "CREATE TABLE a@ (id serial, n int, UNIQUE (id))", "append: a@, values: id", "could be a duplicate"},
	{"n int", "CREATE TABLE a@ (id serial, n int, UNIQUE (n, id))", appendN, ""},
	{"n int", "CREATE TABLE a@ (n int, CONSTRAINT f@ FOREIGN KEY (n) REFERENCES @ (id))", appendN, "add acknowledge: [f@]"},
	{"n int", "CREATE TABLE a@ (n int, FOREIGN KEY (n) REFERENCES @ (id))", "changes: [{" + takeN + "}, {" + appendN + "}]", "does not lock"},
	{"n int", "CREATE TABLE a@ (n int, m int, FOREIGN KEY (m) REFERENCES @ (id))", appendN, ""},
	{"n int, at timestamp NULL", "", insertID + ", set: {at: now}", "touch for the current time"},
	{"n int, s varchar(9)", "", insertID + ", set: {s: {negated: n}}", "negated needs"},
	{"n int", "", insertID + ", set: {id: 1}", "lists the column id twice"},
	{"n int", "TRIGGER UPDATE", takeN, "add acknowledge: [g@]"},
	{"n int", "TRIGGER UPDATE", takeN + ", acknowledge: another", "add acknowledge: [g@]"},
	{"n int", "TRIGGER UPDATE", takeN + ", acknowledge: [g@]", ""},
	{"n int", "TRIGGER UPDATE", "read: @.n, by: id", ""},
	{"n int", "TRIGGER DELETE", insertID, "add acknowledge: [g@]"},
	{"n int", "TRIGGER UPDATE repack_trigger", takeN, ""},
	{"n int", "TRIGGER UPDATE pt_osc_shop_@_upd", takeN, ""},
	{"n int", "TRIGGER DELETE pt_osc_shop_@_del", insertID, ""},
	{"n int", "TRIGGER UPDATE pt_osc_audit", takeN, "add acknowledge: [pt_osc_audit]"},
	{"n int", "TRIGGER DELETE", takeN, ""},
}

var postgresRules = []rule{
	{"n int", "CREATE TABLE a@ (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), n int)", appendN, ""},
	{"n int", "CREATE TABLE a@ (n int) PARTITION BY RANGE (n); CREATE TABLE b@ PARTITION OF a@ FOR VALUES FROM (0) TO (9)", appendN, "no partition"},
	{"n int", "CREATE TABLE a@ (n int) PARTITION BY RANGE (n); CREATE TABLE b@ PARTITION OF a@ DEFAULT", appendN, ""},
	{"n int", "CREATE TABLE a@ (n int) PARTITION BY HASH (n); CREATE TABLE b@ PARTITION OF a@ FOR VALUES WITH (MODULUS 2, REMAINDER 0)", appendN, "no partition"},
	{"n int", "CREATE TABLE a@ (n int) PARTITION BY HASH (n); CREATE TABLE b@ PARTITION OF a@ FOR VALUES WITH (MODULUS 1, REMAINDER 0)", appendN, ""},
	{"n int", "CREATE TABLE a@ (n int, m int UNIQUE NULLS NOT DISTINCT)", appendN, "could be a duplicate"},
	{"n int", "CREATE RULE r AS ON UPDATE TO @ DO INSTEAD NOTHING", takeN, "has a rule"},
	{"n int", "CREATE TABLE c@ () INHERITS (@)", takeN, "is inherited"},
	{"n int, m int", "ALTER TABLE @ ADD CHECK (m > 0) NOT VALID", takeN, ""},
	{"n int, m int", "ALTER TABLE @ ADD CHECK (n >= 0) NOT VALID", takeN, "run VALIDATE CONSTRAINT"},
	{"n int, m int NOT NULL", "ALTER TABLE @ ADD CHECK (m >= 0) NOT VALID", takeN + ", version: m", "run VALIDATE CONSTRAINT"},
	{"n int, m int", "CREATE UNIQUE INDEX ON @ (m) WHERE n IS NULL", claimN, "setting it back could fail"},
	{"n text", "CREATE UNIQUE INDEX ON @ (lower(n))", claimN, "setting it back could fail"},
	{"n int, m int", "CREATE UNIQUE INDEX ON @ (m) WHERE m > 0", "take: @.n, by: m", "is not a unique key"},
	{"n int, m int", "CREATE UNIQUE INDEX ON @ (m) INCLUDE (n)", "take: @.n, by: m", ""},
	{"n int, EXCLUDE (n WITH =)", "", takeN, "the unique index"},
	{"m int", "CREATE DOMAIN d@ AS int CHECK (VALUE < 9); CREATE DOMAIN e@ AS d@; ALTER TABLE @ ADD n e@", takeN, notABound},
	{"m int", "CREATE DOMAIN d@ AS numeric(9,2) CHECK (VALUE >= 0); ALTER TABLE @ ADD n d@", takeN, ""},
	{"n int", "CREATE FUNCTION f@(@) RETURNS boolean LANGUAGE sql AS 'SELECT true'; ALTER TABLE @ ADD CHECK (f@(@))", takeN, notABound},
	{"n numeric", "", takeN, ""},
	{"n numeric(9,-2)", "", takeN, "would round an amount"},
	{"n money", "", takeN, "use an integer or decimal column"},
	{"n int", "CREATE TABLE p@ (LIKE @ INCLUDING ALL) PARTITION BY HASH (id); " +
		"CREATE TABLE q@ PARTITION OF p@ (CHECK (n < 9)) FOR VALUES WITH (MODULUS 1, REMAINDER 0)", "take: p@.n, by: id", notABound},
}

var mysqlRules = []rule{
	{"n int", "ALTER TABLE @ ENGINE = MyISAM", takeN, "ENGINE=InnoDB"},
	{"n tinyint(1)", "", takeN, ""},
	{"n bit(1)", "", takeN, "use an integer or decimal column"},
	{"n int", "CREATE TABLE a@ (id char(36) DEFAULT (uuid()) PRIMARY KEY, n int)", appendN, ""},
	{"n int", "CREATE TABLE a@ (n int) PARTITION BY RANGE (n) (PARTITION p VALUES LESS THAN (9))", appendN, "no partition"},
	{"n int", "CREATE TABLE a@ (n int) PARTITION BY RANGE (n) (PARTITION p VALUES LESS THAN MAXVALUE)", appendN, ""},
	{"n bigint unsigned", "", takeN, ""},
}

// rulesPerFile keeps one check well within its timeout, even on a busy machine.
const rulesPerFile = 20

// rejections checks many rules in each file, so it also shows that an operation's problem does not affect the others.
func rejections(t *testing.T, d *database) {
	rules := slices.Concat(commonRules, map[string][]rule{"postgres": postgresRules, "mysql": mysqlRules}[d.kind])
	for first := 0; first < len(rules); first += rulesPerFile {
		checkRules(t, d, rules[first:min(first+rulesPerFile, len(rules))], first)
	}
}

// checkRules numbers the tables of the rules from first.
func checkRules(t *testing.T, d *database, rules []rule, first int) {
	file := "operations:\n"
	for i := range rules {
		named := strings.NewReplacer("@", fmt.Sprint("t", first+i)).Replace
		r := &rules[i]
		r.declaration, r.want = named(r.declaration), named(r.want)
		d.exec(named("CREATE TABLE @ (id int PRIMARY KEY, " + r.columns + ")"))
		if event, isTrigger := strings.CutPrefix(r.more, "TRIGGER "); isTrigger {
			event, name, _ := strings.Cut(event, " ")
			d.addTrigger(named(cmp.Or(name, "g@")), event, named("@"))
		} else if r.more != "" {
			d.exec(strings.Split(named(r.more), "; ")...)
		}
		file += fmt.Sprintf("  op%d: {%s}\n", i, r.declaration)
	}
	problems := d.check(file).Problems
	for i, r := range rules {
		got, prefix := "", fmt.Sprintf("line %d: operation op%d: ", i+2, i)
		if at := slices.IndexFunc(problems, func(p string) bool { return strings.HasPrefix(p, prefix) }); at >= 0 {
			got = problems[at]
		}
		if !strings.Contains(got+"$", r.want) || r.want == "" && got != "" {
			t.Errorf("{%s} on (%s) %s: got %q, want %q", r.declaration, r.columns, r.more, got, r.want)
		}
	}
}

// An update tests every check of its row, so a confirm must not be the first to update a row that violates one.
func invalidRowFailsBeforeVote(_ *testing.T, d *database) {
	const file = "operations: {buy: {take: stock.units, by: id, hold: 1h}, restock: {give: stock.units, by: id}}"
	d.exec("CREATE TABLE stock (id int PRIMARY KEY, units int NOT NULL, sku text)", "INSERT INTO stock VALUES (1, 9, 'a'), (2, 9, NULL)")
	in := d.start(file)
	in.commits(buy("hold", "ada", 1, 1), buy("hold", "ada", 2, 1))
	in.stop()
	d.exec("ALTER TABLE stock ADD CONSTRAINT has_sku CHECK (sku IS NOT NULL) NOT VALID")
	in = d.start(file)
	for _, payload := range []string{
		`{"op":"buy","id":%d,"amount":1}`, `{"op":"restock","id":%d,"amount":1}`, `{"op":"buy.release","hold":"ada","id":%d}`,
	} {
		in.commits(fmt.Sprintf(payload, 1))
		in.vote(prepare(fmt.Sprintf(payload, 2)), "no .*has_sku")
	}
}
