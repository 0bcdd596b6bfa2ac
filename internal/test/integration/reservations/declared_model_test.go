//go:build integration

package reservations

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// The test draws a schema and a file, and plays the coordinator for two agents. It lets transactions overlap as far as
// the locks that the agents register allow, and ends them in any order. Replayed one at a time in the order of their
// commits, all that committed must succeed, read the same, and leave the same rows. Meanwhile an application adds to
// the rows, saves them whole under optimistic locking, and exchanges their keys.

var (
	modelSeeds = flag.Uint64("model.seeds", 6, "number of seeds of the serial model")
	modelSeed  = flag.Uint64("model.seed", 1, "its first seed")
)

const (
	modelSteps = 150
	modelRows  = 2 // a transaction can also name one more, which does not exist
	highestMin = 20
	fixedMax   = 25 // of a use
)

// row is a row of the drawn table. Numbers count the smallest unit of their column.
type row struct {
	numbers [3]int // see numberColumns
	isNull  bool   // quantity
	open    bool
	owner   string
}

var numberColumns = [3]string{"quantity", "floor_", "allocated"}

type state struct {
	rows    [modelRows]row
	codes   [4]int // the second table: the alias of each code, which is unique too, or 0
	entries int    // the sum of the third table
}

// step is one declared change with its arguments.
type step struct {
	verb   string
	column int // of a take, give, use, free or read
	min    int
	minCol bool // floor is the minimum, or the maximum of a use
	ifOpen bool
	opens  bool // of the verb "switch", which claims the boolean

	row, amount, code, alias int
	owner                    string
}

// reserve returns the code of a refusal, or else does what a reserve does.
func (s *state) reserve(c step) string {
	if c.verb == "insert" {
		if s.codes[c.code] != 0 || slices.Contains(s.codes[:], c.alias) {
			return "duplicate"
		}
		s.codes[c.code] = c.alias
		return ""
	}
	if c.verb == "append" {
		return ""
	}
	if c.row >= modelRows {
		return "not_found"
	}
	r := &s.rows[c.row]
	floor := c.min
	if c.minCol {
		floor = r.numbers[1]
	}
	switch {
	case c.ifOpen && !r.open:
		return "condition_failed"
	case (c.verb == "take" || c.verb == "give") && c.column == 0 && r.isNull:
		return "null_value"
	case c.verb == "take" && r.numbers[c.column]-c.amount < floor, c.verb == "use" && r.numbers[c.column]+c.amount > floor:
		return "insufficient"
	case c.verb == "claim" && r.owner != "", c.verb == "switch" && r.open == c.opens:
		return "taken"
	case c.verb == "take":
		r.numbers[c.column] -= c.amount
	case c.verb == "use":
		r.numbers[c.column] += c.amount
	case c.verb == "claim":
		r.owner = c.owner
	case c.verb == "switch":
		r.open = c.opens
	}
	return ""
}

// run applies steps until one is refused. If serially is false, gives, frees and appends have no effect yet.
func (s *state) run(steps []step, serially bool) (code string, reads []string) {
	for _, c := range steps {
		if code := s.reserve(c); code != "" {
			return code, nil
		}
		switch r := &s.rows[min(c.row, modelRows-1)]; {
		case c.verb == "give" && serially:
			r.numbers[c.column] += c.amount
		case c.verb == "free" && serially:
			r.numbers[c.column] -= c.amount
		case c.verb == "append" && serially:
			s.entries -= c.amount
		case c.verb == "read" && r.isNull:
			reads = append(reads, "null")
		case c.verb == "read":
			reads = append(reads, strconv.Itoa(r.numbers[0]))
		}
	}
	return "", reads
}

type modelTransaction struct {
	call  *participant.Call
	steps []step
	locks []wire.DeclaredLock
}

type model struct {
	*database
	*rand.Rand
	table, codes string // quoted
	composite    bool
	decimal      bool
	versioned    bool
	surrogate    bool     // the changes do not select by the primary key
	operations   [][]step // named by their positions
	agents       [2]*instance

	committed state
	open      []modelTransaction
	history   []string
	outcomes  map[string]int
}

func serialModel(t *testing.T, d *database) {
	outcomes := map[string]int{}
	for seed := *modelSeed; seed < *modelSeed+*modelSeeds; seed++ {
		m := &model{database: d, Rand: rand.New(rand.NewPCG(seed, 0)), outcomes: outcomes}
		file := m.drawFile(m.drawSchema(seed))
		m.agents = [2]*instance{d.start(file), d.start(file)}
		for i := 0; i < modelSteps && !t.Failed(); i++ {
			m.step()
		}
		m.end(len(m.open))
		m.compareRows()
		m.expect("SELECT (SELECT count(*) FROM "+d.factTable()+") + (SELECT count(*) FROM "+d.incidentTable()+")", "0")
		if t.Failed() {
			t.Fatalf("repeat with -model.seed=%d -model.seeds=1\n%s%s", seed, file, strings.Join(m.history, "\n"))
		}
		m.agents[0].stop()
		m.agents[1].stop()
	}
	t.Log(outcomes)
	for _, outcome := range []string{
		"commit", "rollback", "overlap", "insufficient", "not_found", "taken", "duplicate", "condition_failed", "save", "stale save", "exchange",
		"free",
	} {
		if outcomes[outcome] == 0 && *modelSeeds > 1 {
			t.Errorf("no transaction has met %s", outcome)
		}
	}
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func (m *model) chance(oneIn int) bool { return m.IntN(oneIn) == 0 }

func (m *model) number(units int) string {
	if m.decimal {
		return strconv.FormatFloat(float64(units)/100, 'f', 2, 64)
	}
	return strconv.Itoa(units)
}

// drawSchema creates the tables. It returns their names, and the lowest quantity that they allow.
func (m *model) drawSchema(seed uint64) (table, codes string, lowest int) {
	table, codes = fmt.Sprint(pick(m.Rand, "stock", "Stock Item", "select"), seed), fmt.Sprint("codes", seed)
	m.table, m.codes, m.composite = m.quote(table), codes, m.chance(2)
	kind := pick(m.Rand, "smallint", "int", "bigint", "numeric(12,2)", m.either("numeric", "int unsigned"))
	m.decimal = strings.HasPrefix(kind, "numeric")
	nullable, key := m.chance(4), map[bool]string{false: "id", true: "site, id"}[m.composite]
	constraints := pick(m.Rand, "PRIMARY KEY", "UNIQUE") + " (" + key + ")"
	if m.versioned, m.surrogate = seed%3 != 0, seed%2 == 0; m.surrogate {
		constraints = "PRIMARY KEY (row_id), UNIQUE (" + key + ")"
	}
	lowest = -highestMin
	if checked := m.chance(2); checked {
		constraints += ", CHECK (quantity >= 0)"
		lowest = 0
	}
	if strings.HasSuffix(kind, "unsigned") {
		lowest = 0
	}
	m.exec(fmt.Sprintf(`CREATE TABLE %s (site varchar(8) NOT NULL, id int NOT NULL, quantity %s %s, floor_ %[2]s NOT NULL,
			is_open boolean NOT NULL, owner varchar(8), seen timestamp NULL, allocated %[2]s NOT NULL, v int NOT NULL, row_id int NOT NULL, %[4]s)`,
		m.table, kind, map[bool]string{false: "NOT NULL"}[nullable], constraints),
		"CREATE TABLE "+codes+" (code int PRIMARY KEY, alias int NOT NULL UNIQUE)",
		"CREATE TABLE "+codes+"_entry (n serial PRIMARY KEY, amount numeric(12,2) NOT NULL CHECK (amount < 0))")
	for i := range m.committed.rows {
		r := row{numbers: [3]int{20 + m.IntN(30), m.IntN(20), m.IntN(10)}, open: true, isNull: nullable && i == 1}
		m.committed.rows[i] = r
		m.exec(fmt.Sprintf("INSERT INTO %s VALUES ('north', %d, %s, %s, true, NULL, NULL, %s, 0, %[2]d)",
			m.table, i, m.quantity(r), m.number(r.numbers[1]), m.number(r.numbers[2])))
	}
	return table, codes, lowest
}

func (m *model) quantity(r row) string {
	if r.isNull {
		return "NULL"
	}
	return m.number(r.numbers[0])
}

func (m *model) drawFile(table, codes string, lowest int) string {
	drawTake := func() step {
		return step{verb: "take", min: pick(m.Rand, 0, highestMin, lowest), minCol: m.chance(3), ifOpen: m.chance(3)}
	}
	first, second := drawTake(), drawTake()
	if m.chance(2) {
		second.min, second.minCol = first.min, first.minCol
	}
	byColumn := m.chance(2)
	m.operations = [][]step{
		{first},
		{second},
		{{verb: "give", ifOpen: m.chance(3)}},
		{{verb: "give"}},
		{{verb: "read"}},
		{{verb: "switch"}},
		{{verb: "switch", opens: true}},
		{{verb: "switch", opens: true}},
		{second, {verb: "insert"}},
		{{verb: "claim", ifOpen: m.chance(2)}, {verb: "give"}},
		{first, {verb: "append"}},
		{{verb: "append"}},
		{{verb: "insert"}},
		{{verb: "use", column: 2, min: fixedMax, minCol: byColumn}},
		{{verb: "use", column: 2, min: fixedMax, minCol: byColumn != m.chance(4), ifOpen: m.chance(3)}},
		{{verb: "free", column: 2, ifOpen: m.chance(3)}},
		{{verb: "free", column: 2}, {verb: "give"}},
	}
	if m.chance(2) {
		m.operations = append(m.operations, []step{{verb: "give", column: 1}}, []step{{verb: "take", column: 1}}, []step{{verb: "take", column: 2}})
	}
	file := "operations:\n"
	for i, steps := range m.operations {
		file += fmt.Sprintf("  op%d:\n    changes:\n", i)
		for _, c := range steps {
			file += "      - {" + m.declaration(c, table, codes) + "}\n"
		}
	}
	return file
}

func (m *model) declaration(c step, table, codes string) (text string) {
	switch c.verb {
	case "insert":
		return "insert: " + codes + ", values: [code, alias]"
	case "append":
		return "append: " + codes + "_entry, set: {amount: {negated: amount}}"
	case "claim":
		text = "claim: " + table + ".owner"
	case "switch":
		text = fmt.Sprintf("claim: %s.is_open, from: %t, to: %t", table, !c.opens, c.opens)
	default:
		text = c.verb + ": " + table + "." + numberColumns[c.column]
	}
	text += ", by: " + map[bool]string{false: "id", true: pick(m.Rand, "[site, id]", "[id, site]")}[m.composite]
	switch limit := map[bool]string{false: ", min: ", true: ", max: "}[c.verb == "use"]; {
	case c.minCol:
		text += limit + "floor_"
	case c.min != 0:
		text += limit + m.number(c.min)
	}
	if c.ifOpen {
		text += ", if: " + pick(m.Rand, "is_open", "is_open", "{is_open: {not: false}}", "{is_open: [true, null]}")
	}
	if c.verb != "read" && m.versioned {
		text += ", version: v"
	}
	if c.verb != "read" && m.chance(4) {
		text += ", touch: seen"
	}
	return text
}

func (m *model) log(format string, args ...any) {
	m.history = append(m.history, fmt.Sprintf(format, args...))
}

func (m *model) step() {
	if m.versioned && m.chance(2) {
		defer m.load()()
	}
	switch n := m.IntN(10); {
	case n < 7:
		m.begin()
	case n < 9:
		m.end(min(len(m.open), 1+m.IntN(3)))
	default:
		m.writeOutside()
	}
}

// visible returns the rows as the database should have them.
func (m *model) visible() state {
	s := m.committed
	for _, tx := range m.open {
		for _, c := range tx.steps {
			switch r := &s.rows[min(c.row, modelRows-1)]; c.verb {
			case "take":
				r.numbers[c.column] -= c.amount
			case "use":
				r.numbers[c.column] += c.amount
			case "claim":
				r.owner = c.owner
			case "switch":
				r.open = c.opens
			case "insert":
				s.codes[c.code] = c.alias
			}
		}
	}
	return s
}

// drawOperation returns a payload with its steps, and the locks that the coordinator would derive.
func (m *model) drawOperation() (payload string, steps []step, locks []wire.DeclaredLock) {
	n := pick(m.Rand, m.IntN(2), m.IntN(len(m.operations))) // the first two take, and so keep the quantity near its minimums
	args := step{row: m.IntN(modelRows), amount: 1 + m.IntN(16), code: m.IntN(4), alias: 1 + m.IntN(3), owner: pick(m.Rand, "ada", "bo")}
	if m.chance(30) {
		args.row = modelRows
	}
	if m.operations[n][0].verb == "free" {
		args.amount = 1 + args.amount/4
	}
	for _, c := range m.operations[n] {
		c.row, c.amount, c.code, c.alias, c.owner = args.row, args.amount, args.code, args.alias, args.owner
		steps = append(steps, c)
	}
	values := map[string]string{
		"site": `"north"`, "id": strconv.Itoa(args.row), "amount": m.number(args.amount), "code": strconv.Itoa(args.code), "owner": `"` + args.owner + `"`,
		"alias": strconv.Itoa(args.alias),
	}
	payload, locks = m.payloadOf(fmt.Sprint("op", n), values)
	return payload, steps, locks
}

// payloadOf returns a payload with those of the values that an operation takes, and its locks.
func (m *model) payloadOf(name string, values map[string]string) (payload string, locks []wire.DeclaredLock) {
	registered := m.agents[0].Resource.(interface {
		Registration(string) participant.Registration
	}).Registration("http://agent.test").Operations[name]
	payload = `{"op":"` + name + `"`
	for _, param := range slices.Sorted(maps.Keys(registered.Params)) {
		payload += fmt.Sprintf(",%q:%s", param, values[param])
	}
	payload += "}"
	declaration := wire.Declaration{Params: registered.Params}
	for _, l := range registered.Locks {
		mode := map[string]wire.LockMode{"": wire.Exclusive, "shared": wire.Shared, "commute": wire.Commute}[l.Mode]
		declaration.Locks = append(declaration.Locks, wire.DeclaredLock{Key: l.Key, Mode: mode})
	}
	derive, err := declare.Deriver(declaration)
	testkit.NoError(m.t, err)
	fields, err := declare.Fields([]byte(payload))
	testkit.NoError(m.t, err)
	locks, err = derive(fields)
	testkit.NoError(m.t, err)
	return payload, locks
}

// shares reports whether an open transaction holds one of the keys, and whether one does in a mode that conflicts.
func (m *model) shares(locks []wire.DeclaredLock) (overlaps, conflicts bool) {
	for _, tx := range m.open {
		for _, held := range tx.locks {
			for _, wanted := range locks {
				overlaps = overlaps || held.Key == wanted.Key
				conflicts = conflicts || held.Key == wanted.Key && (held.Mode != wanted.Mode || held.Mode == wire.Exclusive)
			}
		}
	}
	return overlaps, conflicts
}

// freesTooMuch reports whether a row would lose more than committed uses have added. A shop cancels only what it has sold, and only
// such frees commute. A take of the column counts too, because it could empty the row before a free.
func (m *model) freesTooMuch(next modelTransaction) bool {
	var lost [modelRows + 1]int
	var isFreed [modelRows + 1]bool
	for _, tx := range append(slices.Clone(m.open), next) {
		for _, c := range tx.steps {
			if c.column == 2 && c.verb != "use" {
				lost[c.row] += c.amount
				isFreed[c.row] = isFreed[c.row] || c.verb == "free"
			}
		}
	}
	for i, r := range m.committed.rows {
		if isFreed[i] && lost[i] > r.numbers[2] {
			return true
		}
	}
	return false
}

func (m *model) begin() {
	var tx modelTransaction
	var payloads []string
	for range pick(m.Rand, 1, 1, 1, 2, 3) {
		payload, steps, locks := m.drawOperation()
		payloads, tx.steps, tx.locks = append(payloads, payload), append(tx.steps, steps...), append(tx.locks, locks...)
	}
	overlaps, conflicts := m.shares(tx.locks)
	if conflicts || m.freesTooMuch(tx) {
		return
	}
	tx.call = prepare(payloads...)
	v, err := retried(m.t, tx.call, pick(m.Rand, m.agents[:]...).Prepare)
	testkit.NoError(m.t, err)
	m.log("%s %s: %s %s", tx.call.Transaction, payloads, v.Vote, v.Reason)

	// A branch is refused if its reserves fail, or may be if they would after its own gives.
	early, late := m.visible(), m.visible()
	early.codes, late.codes = m.committed.codes, m.committed.codes // an undecided row is no duplicate
	code, _ := early.run(tx.steps, false)
	serialCode, _ := late.run(tx.steps, true)
	if v.Vote != "yes" {
		m.outcomes[v.Code]++
		if v.Code == "" || v.Code != code && v.Code != serialCode {
			m.t.Errorf("refused with %q, but the model answers %q or %q", v.Code, code, serialCode)
		}
		return
	}
	if code != "" {
		m.t.Errorf("accepted, but the model refuses with %q", code)
	}
	if overlaps {
		m.outcomes["overlap"]++
	}
	m.compareReads(tx.steps, fmt.Sprintf("%s", v.Results))
	for _, other := range m.open {
		m.expectSerial(tx, other)
		m.expectSerial(other, tx)
	}
	m.open = append(m.open, tx)
}

// expectSerial checks that transactions could commit in the given order, which the locks no longer prevent.
func (m *model) expectSerial(order ...modelTransaction) {
	s := m.committed
	for _, tx := range order {
		if code, _ := s.run(tx.steps, true); code != "" {
			m.t.Errorf("%s would be refused with %q if %s committed first", tx.call.Transaction, code, order[0].call.Transaction)
		}
	}
}

// compareReads checks that a transaction has seen only committed work and its own reserves.
func (m *model) compareReads(steps []step, results string) {
	serial := m.committed
	_, want := serial.run(steps, false)
	var got []string
	for _, rest := range strings.Split(results, `"quantity":`)[1:] {
		text, _, _ := strings.Cut(rest, "}")
		if n, err := strconv.ParseFloat(text, 64); err == nil && m.decimal {
			text = strconv.FormatFloat(n*100, 'f', 0, 64)
		}
		got = append(got, text)
	}
	if want != nil && !slices.Equal(got, want) {
		m.t.Errorf("read %v, but the model has %v", got, want)
	}
}

// end decides n open transactions, and ends them concurrently.
func (m *model) end(n int) {
	m.Shuffle(len(m.open), func(i, j int) { m.open[i], m.open[j] = m.open[j], m.open[i] })
	var ends []func()
	for _, tx := range m.open[:n] {
		in := pick(m.Rand, m.agents[:]...)
		outcome, finish := "commit", in.commit
		if m.chance(3) {
			outcome, finish = "rollback", in.rollBack
		} else if code, _ := m.committed.run(tx.steps, true); code != "" {
			m.t.Errorf("%s commits, but would be refused with %q at this point of a serial order", tx.call.Transaction, code)
		}
		m.log("%s: %s", tx.call.Transaction, outcome)
		m.outcomes[outcome]++
		if outcome == "commit" && slices.ContainsFunc(tx.steps, func(c step) bool { return c.verb == "free" }) {
			m.outcomes["free"]++
		}
		ends = append(ends, func() { finish(tx.call) })
	}
	m.open = m.open[n:]
	exchanged := m.surrogate && m.chance(2)
	if exchanged {
		m.exchangeKeys()
	}
	concurrently(n, func(i int) { ends[i]() })
	if exchanged {
		m.exchangeKeys()
	}
	m.compareRows()
}

func (m *model) exchangeKeys() {
	m.log("the rows exchange their keys")
	m.outcomes["exchange"]++
	m.exec("UPDATE "+m.table+" SET id = id + 10", "UPDATE "+m.table+" SET id = 11 - id")
}

// load reads a row as an ORM does. save writes its numbers back with one more unit, unless the version has changed.
func (m *model) load() (save func()) {
	i, version := m.IntN(modelRows), 0
	testkit.NoError(m.t, m.db.QueryRow(fmt.Sprintf("SELECT v FROM %s WHERE id = %d", m.table, i)).Scan(&version))
	r := m.visible().rows[i]
	r.numbers[0]++
	return func() {
		result, err := m.db.Exec(fmt.Sprintf("UPDATE %s SET quantity = %s, floor_ = %s, allocated = %s, is_open = %t, v = v + 1 WHERE id = %d AND v = %d",
			m.table, m.quantity(r), m.number(r.numbers[1]), m.number(r.numbers[2]), r.open, i, version))
		testkit.NoError(m.t, err)
		saved, err := result.RowsAffected()
		testkit.NoError(m.t, err)
		m.log("row %d is saved at version %d: %d", i, version, saved)
		m.outcomes[map[int64]string{0: "stale save", 1: "save"}[saved]]++
		m.committed.rows[i].numbers[0] += int(saved)
		m.compareRows()
	}
}

// writeOutside adds or subtracts without Assent. It keeps every minimum, as an application would.
func (m *model) writeOutside() {
	i, delta := m.IntN(modelRows), m.IntN(41)-10
	if r := m.visible().rows[i]; delta < 0 && r.numbers[0]+delta < max(highestMin, r.numbers[1]) {
		return
	}
	m.log("row %d changes by %d", i, delta)
	m.exec(fmt.Sprintf("UPDATE %s SET quantity = quantity + %s, v = v + 1 WHERE id = %d", m.table, m.number(delta), i))
	m.committed.rows[i].numbers[0] += delta
}

func (m *model) compareRows() {
	s, rows, codes := m.visible(), []string{}, 0
	for i, r := range s.rows {
		quantity := "quantity = " + m.quantity(r)
		if r.isNull {
			quantity = "quantity IS NULL"
		}
		rows = append(rows, fmt.Sprintf("id = %d AND %s AND floor_ = %s AND allocated = %s AND is_open = %t AND coalesce(owner, '') = '%s'",
			i, quantity, m.number(r.numbers[1]), m.number(r.numbers[2]), r.open, r.owner))
	}
	for code, alias := range s.codes {
		codes += alias << (2 * code)
	}
	m.expect("SELECT count(*) FROM "+m.table+" WHERE "+strings.Join(rows, " OR "), strconv.Itoa(modelRows))
	m.expect("SELECT coalesce(sum(alias << (2 * code)), 0) FROM "+m.codes, strconv.Itoa(codes))
	m.expect("SELECT count(*) FROM (SELECT coalesce(sum(amount), 0) AS total FROM "+m.codes+"_entry) e WHERE total = "+m.number(s.entries), "1")
}
