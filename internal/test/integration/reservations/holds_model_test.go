//go:build integration

package reservations

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// The test plays the coordinator for two agents, like the serial model, with transactions that hold, keep, release and
// buy. It ends holds' times while transactions use them, and restarts the agents with another file. After each step, the
// rows and the holds must be those of a serial order of the commits and expiries.

const (
	holdSteps = 100
	holdStock = 12 // of each row
)

// heldOp is a payload. The amount of a seat is 1.
type heldOp struct {
	variant string // empty for the plain operation
	holdKey
	amount int
}

type holdKey struct {
	name   string
	row    int
	isSeat bool
}

type shop struct {
	free, sold [modelRows]int
	seated     [modelRows]bool
	held       map[holdKey]int // 1 for a seat
}

func (s shop) clone() shop {
	s.held = maps.Clone(s.held)
	return s
}

// reserve returns the code of a refusal, or else takes what the operation lacks.
func (s *shop) reserve(op heldOp) string {
	lacking := max(op.amount-s.held[op.holdKey], 0)
	switch {
	case op.variant == ".release":
	case op.isSeat && s.seated[op.row] && lacking > 0:
		return "taken"
	case op.isSeat:
		s.seated[op.row] = true
	case lacking > s.free[op.row]:
		return "insufficient"
	default:
		s.free[op.row] -= lacking
	}
	return ""
}

// confirm follows reserve.
func (s *shop) confirm(op heldOp) {
	if op.variant == ".release" {
		s.expire(op.holdKey)
		return
	}
	if !op.isSeat {
		s.free[op.row] += max(s.held[op.holdKey]-op.amount, 0)
	}
	if delete(s.held, op.holdKey); op.variant == ".hold" {
		s.held[op.holdKey] = op.amount
	} else if !op.isSeat {
		s.sold[op.row] += op.amount
	}
}

func (s *shop) expire(key holdKey) {
	if !key.isSeat {
		s.free[key.row] += s.held[key]
	} else if s.held[key] > 0 {
		s.seated[key.row] = false
	}
	delete(s.held, key)
}

type heldTransaction struct {
	modelTransaction
	ops []heldOp
}

type holdModel struct {
	*model
	items, seats string
	usesUp       bool // the column counts what is allocated, not what is free
	key          string
	serial       shop
	aged         map[holdKey]bool // their time has ended
	undecided    []heldTransaction
}

func holdsModel(t *testing.T, d *database) {
	outcomes := map[string]int{}
	for seed := *modelSeed; seed < *modelSeed+(*modelSeeds+2)/3; seed++ {
		m := &holdModel{model: &model{database: d, Rand: rand.New(rand.NewPCG(seed, 1)), outcomes: outcomes}}
		m.setUp(seed)
		for i := 0; i < holdSteps && !t.Failed(); i++ {
			switch n := m.IntN(40); {
			case i == holdSteps/2:
				m.restart()
			case n < 24:
				m.begin(m.drawOps())
			case n < 36:
				m.end(min(len(m.undecided), 1+m.IntN(3)))
			default:
				m.expire()
			}
			m.compare()
		}
		m.race() // last, because its timing affects what is drawn
		if t.Failed() {
			t.Fatalf("repeat with -model.seed=%d -model.seeds=1\n%s", seed, strings.Join(m.history, "\n"))
		}
		m.agents[0].stop()
		m.agents[1].stop()
	}
	t.Log(outcomes)
	for _, outcome := range []string{"commit", "rollback", "overlap", "insufficient", "taken", "duplicate", "expiry", "expiry in use"} {
		if outcomes[outcome] == 0 && *modelSeeds > 1 {
			t.Errorf("no transaction has met %s", outcome)
		}
	}
}

func (m *holdModel) setUp(seed uint64) {
	m.items, m.seats, m.usesUp = fmt.Sprint("items", seed), fmt.Sprint("seats", seed), seed%2 == 0
	keys := "PRIMARY KEY (id, site)"
	if m.key = "[site, id]"; seed%3 == 0 {
		keys, m.key = "PRIMARY KEY (site), UNIQUE (id)", "id"
	}
	m.exec("CREATE TABLE "+m.items+" (id int NOT NULL, site varchar(8) NOT NULL, n int NOT NULL CHECK (n >= 0), v int NOT NULL, "+keys+")",
		"CREATE TABLE "+m.seats+" (id int PRIMARY KEY, state varchar(8) NOT NULL)")
	m.serial.held, m.aged = map[holdKey]int{}, map[holdKey]bool{}
	for row := range modelRows {
		m.serial.free[row] = holdStock
		m.exec(fmt.Sprintf("INSERT INTO %s VALUES (%d, 's%[2]d', %d, 0)", m.items, row, m.column(holdStock)),
			fmt.Sprintf("INSERT INTO %s VALUES (%d, 'free')", m.seats, row))
	}
	m.start()
}

func (m *holdModel) column(free int) int {
	if m.usesUp {
		return holdStock - free
	}
	return free
}

// start starts the agents. Their files differ in all that must not matter to a hold.
func (m *holdModel) start() {
	change := "take: " + m.items + ".n"
	if m.usesUp {
		change = fmt.Sprintf("use: %s.n, max: %d", m.items, holdStock)
	}
	for i := range m.agents {
		m.agents[i] = m.database.start(fmt.Sprintf(`operations:
  buy: {%s, by: %s, hold: %s, version: %s}
  book: {claim: %s.state, by: id, from: free, to: taken, hold: %[3]s}`, change, m.key, pick(m.Rand, "1h", "2d"), pick(m.Rand, "v", "false"), m.seats))
	}
}

func (m *holdModel) restart() {
	m.log("the agents restart")
	m.agents[0].stop()
	m.agents[1].stop()
	m.start()
}

func (m *holdModel) drawOps() (ops []heldOp) {
	for range pick(m.Rand, 1, 1, 2, 3) {
		op := heldOp{variant: pick(m.Rand, ".hold", ".hold", ".hold", ".keep", ".release", ""), amount: 1 + m.IntN(5)}
		op.holdKey = holdKey{pick(m.Rand, "a", "b", "c"), m.IntN(modelRows), m.chance(4)}
		if op.variant == "" {
			op.name = ""
		}
		if op.isSeat {
			op.amount = 1
		}
		ops = append(ops, op)
	}
	return ops
}

func (m *holdModel) payload(op heldOp) (payload string, locks []wire.DeclaredLock) {
	name := map[bool]string{false: "buy", true: "book"}[op.isSeat] + op.variant
	return m.payloadOf(name, map[string]string{
		"hold": `"` + op.name + `"`, "id": fmt.Sprint(op.row), "site": fmt.Sprintf(`"s%d"`, op.row), "amount": fmt.Sprint(op.amount),
	})
}

// visible returns the shop as the database should have it.
func (m *holdModel) visible() shop {
	s := m.serial.clone()
	for _, tx := range m.undecided {
		for _, op := range tx.ops {
			s.reserve(op)
		}
	}
	return s
}

// refusals returns the codes with which a branch may be refused, or nil if it must be accepted.
func (m *holdModel) refusals(ops []heldOp) (codes []string) {
	early, late := m.visible(), m.visible()
	for i, op := range ops {
		codes = append(codes, early.reserve(op), late.reserve(op))
		late.confirm(op)
		// A release of a hold that does not exist has nothing to put in use.
		if op.variant != "" && slices.ContainsFunc(ops[:i], func(earlier heldOp) bool {
			return earlier.holdKey == op.holdKey && (earlier.variant != ".release" || early.held[op.holdKey] > 0)
		}) {
			codes = append(codes, "duplicate")
		}
	}
	return slices.DeleteFunc(codes, func(code string) bool { return code == "" })
}

// begin prepares a branch, unless its keys conflict.
func (m *holdModel) begin(ops []heldOp) {
	tx, payloads := heldTransaction{ops: ops}, []string{}
	for _, op := range ops {
		payload, locks := m.payload(op)
		payloads, tx.locks = append(payloads, payload), append(tx.locks, locks...)
	}
	m.open = nil
	for _, other := range m.undecided {
		m.open = append(m.open, other.modelTransaction)
	}
	overlaps, conflicts := m.shares(tx.locks)
	if conflicts {
		return
	}
	tx.call = prepare(payloads...)
	v, err := retried(m.t, tx.call, pick(m.Rand, m.agents[:]...).Prepare)
	testkit.NoError(m.t, err)
	m.log("%s %s: %s %s", tx.call.Transaction, payloads, v.Vote, v.Reason)
	switch codes := m.refusals(ops); {
	case v.Vote == "yes" && len(codes) == 0:
		m.undecided = append(m.undecided, tx)
		m.outcomes[map[bool]string{false: "alone", true: "overlap"}[overlaps]]++
	case v.Vote == "no" && slices.Contains(codes, v.Code):
		m.outcomes[v.Code]++
	default:
		m.t.Errorf("the vote is %+v, but the model refuses with %q", v, codes)
	}
}

// end decides n transactions, and ends them concurrently.
func (m *holdModel) end(n int) {
	m.Shuffle(len(m.undecided), func(i, j int) { m.undecided[i], m.undecided[j] = m.undecided[j], m.undecided[i] })
	var ends []func()
	for _, tx := range m.undecided[:n] {
		in := pick(m.Rand, m.agents[:]...)
		outcome, finish := "commit", in.commit
		if m.chance(3) {
			outcome, finish = "rollback", in.rollBack
		} else {
			m.commitSerially(tx.call, tx.ops)
		}
		m.log("%s: %s", tx.call.Transaction, outcome)
		m.outcomes[outcome]++
		ends = append(ends, func() { finish(tx.call) })
	}
	m.undecided = m.undecided[n:]
	concurrently(n, func(i int) { ends[i]() })
	m.awaitExpiry()
	if len(m.undecided) == 0 {
		m.restock()
	}
}

func (m *holdModel) commitSerially(call *participant.Call, ops []heldOp) {
	for _, op := range ops {
		if code := m.serial.reserve(op); code != "" {
			m.t.Errorf("%s commits, but would be refused with %q at this point of a serial order", call.Transaction, code)
		}
		if m.serial.confirm(op); op.variant != "" {
			delete(m.aged, op.holdKey)
		}
	}
}

// restock puts back what has been sold, as the application.
func (m *holdModel) restock() {
	for row, sold := range m.serial.sold {
		m.exec(fmt.Sprintf("UPDATE %s SET n = n + %d WHERE id = %d", m.items, m.column(sold)-m.column(0), row))
		m.serial.free[row], m.serial.sold[row] = m.serial.free[row]+sold, 0
		if !slices.ContainsFunc(slices.Collect(maps.Keys(m.serial.held)), func(k holdKey) bool { return k.isSeat && k.row == row }) {
			m.exec(fmt.Sprintf("UPDATE %s SET state = 'free' WHERE id = %d", m.seats, row))
			m.serial.seated[row] = false
		}
	}
}

func (m *holdModel) isUsed(key holdKey) bool {
	return slices.ContainsFunc(m.undecided, func(tx heldTransaction) bool {
		return slices.ContainsFunc(tx.ops, func(op heldOp) bool { return op.holdKey == key })
	})
}

// expire ends the time of all holds. Those that a transaction uses must outlast it.
func (m *holdModel) expire() {
	m.log("all holds expire")
	for key := range m.serial.held {
		m.aged[key] = true
		m.outcomes[map[bool]string{false: "expiry", true: "expiry in use"}[m.isUsed(key)]]++
	}
	m.age("true")
	m.awaitExpiry()
}

func (m *holdModel) awaitExpiry() {
	for key := range m.aged {
		if !m.isUsed(key) {
			m.serial.expire(key)
			delete(m.aged, key)
		}
	}
	poller.Await(m.t, "the expired holds are gone", func() bool {
		return m.database.number("SELECT count(*) FROM "+m.holdTable()+" WHERE used_by IS NULL AND due_at < "+m.past(0)) == 0
	})
}

// race makes and then keeps a hold again and again while its time ends, until expiries have come first. No one else
// wants the units, so every keep must succeed, before the expiry or after it.
func (m *holdModel) race() {
	m.end(len(m.undecided))
	m.expire()
	m.restock()
	m.compare()
	op := heldOp{holdKey: holdKey{name: "a", row: m.IntN(modelRows)}}
	expired := func() float64 { return m.agents[0].counter("holds_expired") + m.agents[1].counter("holds_expired") }
	for target := expired() + 3; expired() < target && !m.t.Failed(); {
		for _, op.variant = range []string{".hold", ".keep"} {
			op.amount = 1 + m.IntN(holdStock)
			payload, _ := m.payload(op)
			in := pick(m.Rand, m.agents[:]...)
			call := in.accepts(payload)
			in.commit(call)
			m.log("%s %s: races", call.Transaction, payload)
			m.commitSerially(call, []heldOp{op})
			if m.age("true"); op.variant == ".hold" {
				time.Sleep(time.Duration(m.Int64N(int64(testExpiryInterval)))) // varies which comes first
			}
		}
		m.compare()
		m.restock()
	}
}

// compare checks the rows, and that what is free, held and sold adds up.
func (m *holdModel) compare() {
	s := m.visible()
	var holds []string
	for key, amount := range s.held {
		if key.isSeat {
			amount = 0
		}
		holds = append(holds, fmt.Sprintf("name = '%s' AND amount = %d", key.name, amount))
	}
	m.expect("SELECT count(expires_at) FROM "+m.holdTable(), fmt.Sprint(len(holds)))
	m.expect("SELECT count(expires_at) FROM "+m.holdTable()+" WHERE "+strings.Join(append(holds, "false"), " OR "), fmt.Sprint(len(holds)))
	for row := range modelRows {
		m.expect(fmt.Sprintf("SELECT n FROM %s WHERE id = %d", m.items, row), fmt.Sprint(m.column(s.free[row])))
		m.expect(fmt.Sprintf("SELECT state FROM %s WHERE id = %d", m.seats, row), map[bool]string{false: "free", true: "taken"}[s.seated[row]])
	}
	if len(m.undecided) == 0 {
		m.expect("SELECT count(*) - count(expires_at) + count(used_by) FROM "+m.holdTable(), "0")
		free := m.database.number("SELECT sum(n) FROM " + m.items)
		if m.usesUp {
			free = modelRows*holdStock - free
		}
		if held, sold := m.database.number("SELECT sum(amount) FROM "+m.holdTable()), s.sold[0]+s.sold[1]; free+held+sold != modelRows*holdStock {
			m.t.Errorf("%d free, %d held and %d sold do not add up to %d", free, held, sold, modelRows*holdStock)
		}
	}
}
