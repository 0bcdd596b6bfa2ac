package sdks

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// role is how a database takes part in a transfer. The relays store it as the entry's kind.
type role string

const (
	roleOwn       role = "own"       // the local work of the relay that runs the transaction
	roleJoined    role = "joined"    // the own branch of a relay that it calls
	roleOperation role = "operation" // a deferred operation
)

// outcome is the result that the client of a transfer received.
type outcome string

const (
	committed outcome = "committed"
	aborted   outcome = "aborted"
	unknown   outcome = "unknown" // also if the relay did not respond
)

const (
	accounts       = 500
	initialBalance = 10_000
)

// transfer has one leg for each database, in the order of the sites. The amounts sum to zero. A leg without a role is unused.
type transfer struct {
	id      string
	legs    []leg
	outcome outcome
}

type leg struct {
	account int
	entry
}

type entry struct {
	role   role
	amount int64
}

// ledger is the state of one site's database.
type ledger struct {
	name     string
	balances map[int]int64
	entries  map[string][]entry // by transfer
	prepared []string           // the names of prepared transactions
	open     int                // sessions that are idle in a transaction
}

// snapshot is the state of the system after the load has stopped and the coordinator has settled.
type snapshot struct {
	transfers []transfer
	ledgers   []ledger
	commits   map[string]int // by the label "transfer", how many transactions the coordinator committed
}

// audit returns every violation.
func (s *snapshot) audit() (problems []string) {
	report := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	for _, t := range s.transfers {
		present := s.auditAtomicity(t, report)
		if commits := s.commits[t.id]; commits != min(len(present), 1) {
			report("%s is in %d databases, but the coordinator committed it %d times", t.id, len(present), commits)
		}
	}
	for site := range s.ledgers {
		s.auditLedger(site, report, roleOwn, roleJoined, roleOperation)
	}
	return problems
}

// auditAtomicity compares the databases of a transfer with each other and with its outcome. It returns those that have it.
func (s *snapshot) auditAtomicity(t transfer, report func(string, ...any)) (present []string) {
	missing := false
	for site, l := range s.ledgers {
		if len(l.entries[t.id]) > 0 {
			present = append(present, l.name)
		} else if t.legs[site].role != "" {
			missing = true
		}
	}
	switch applied := len(present) > 0; {
	case applied && missing:
		report("%s (%s) is only in %v", t.id, t.outcome, present)
	case applied && t.outcome == aborted:
		report("%s was reported as aborted, but is applied", t.id)
	case !applied && t.outcome == committed:
		report("%s was reported as committed, but is in no database", t.id)
	}
	return present
}

func (s *snapshot) auditLedger(site int, report func(string, ...any), wantRoles ...role) {
	l := s.ledgers[site]
	unexplained, changes, roles := maps.Clone(l.entries), map[int]int64{}, map[role]bool{}
	for _, t := range s.transfers {
		delete(unexplained, t.id)
		want, got := t.legs[site], l.entries[t.id]
		if len(got) > 0 && !slices.Equal(got, []entry{want.entry}) {
			report("%s has the entries %v for %s, want %v", l.name, got, t.id, want.entry)
		}
		for _, e := range got {
			changes[want.account] += e.amount
			roles[e.role] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(unexplained)) {
		report("%s has %s, which no client requested", l.name, id)
	}
	for account := range accounts {
		if got, want := l.balances[account], initialBalance+changes[account]; got != want {
			report("%s: account %d has %d, but its entries give %d", l.name, account, got, want)
		}
	}
	for _, r := range wantRoles {
		if !roles[r] {
			report("%s never committed in the role %s", l.name, r)
		}
	}
	if len(l.prepared) > 0 {
		report("%s still has prepared transactions: %v", l.name, l.prepared)
	}
	if l.open > 0 {
		report("%s still has %d open transactions", l.name, l.open)
	}
}

// consistentSnapshot has three sites. Transfers t0 to t2 are applied and give each site every role; t3 and t4
// are not applied. The outcomes of t2 and t4 are unknown.
func consistentSnapshot() *snapshot {
	s := &snapshot{commits: map[string]int{}}
	for _, name := range []string{"a", "b", "c"} {
		l := ledger{name: name, balances: map[int]int64{}, entries: map[string][]entry{}}
		for account := range accounts {
			l.balances[account] = initialBalance
		}
		s.ledgers = append(s.ledgers, l)
	}
	roles, amounts := []role{roleOwn, roleJoined, roleOperation}, []int64{-5, 2, 3}
	for n, result := range []outcome{committed, committed, unknown, aborted, unknown} {
		t := transfer{id: fmt.Sprint("t", n), outcome: result}
		for site, l := range s.ledgers {
			e := entry{roles[(n+site)%3], amounts[site]}
			t.legs = append(t.legs, leg{n, e})
			if n < 3 {
				l.entries[t.id], s.commits[t.id] = []entry{e}, 1
				l.balances[n] += e.amount
			}
		}
		s.transfers = append(s.transfers, t)
	}
	return s
}

func wantProblem(t *testing.T, s *snapshot, text string) {
	t.Helper()
	if problems := strings.Join(s.audit(), "\n"); !strings.Contains(problems, text) {
		t.Errorf("the audit does not report %q, but:\n%s", text, problems)
	}
}

func TestAuditFindsEachViolation(t *testing.T) {
	if problems := consistentSnapshot().audit(); problems != nil {
		t.Fatalf("the audit rejects a consistent snapshot: %q", problems)
	}
	for text, plant := range map[string]func(*snapshot){
		"t2 (unknown) is only in [a c]":                        func(s *snapshot) { delete(s.ledgers[1].entries, "t2") },
		"t3 (aborted) is only in [a]":                          func(s *snapshot) { s.ledgers[0].entries["t3"] = []entry{{roleOwn, -5}} },
		"t0 was reported as aborted":                           func(s *snapshot) { s.transfers[0].outcome = aborted },
		"t3 was reported as committed":                         func(s *snapshot) { s.transfers[3].outcome = committed },
		"t0 is in 3 databases, but the coordinator":            func(s *snapshot) { s.commits["t0"] = 2 },
		"t2 is in 3 databases, but the coordinator":            func(s *snapshot) { delete(s.commits, "t2") },
		"t4 is in 0 databases, but the coordinator":            func(s *snapshot) { s.commits["t4"] = 1 },
		"a has the entries [{own -4}] for t0":                  func(s *snapshot) { s.ledgers[0].entries["t0"][0].amount++ },
		"a has the entries [{own -5} {joined -5}] for t0":      func(s *snapshot) { s.ledgers[0].entries["t0"] = []entry{{roleOwn, -5}, {roleJoined, -5}} },
		"c has t9, which no client requested":                  func(s *snapshot) { s.ledgers[2].entries["t9"] = []entry{{roleOwn, 1}} },
		"b: account 1 has 10004, but its entries give 10002":   func(s *snapshot) { s.ledgers[1].balances[1] += 2 },
		"b: account 499 has 0, but its entries give 10000":     func(s *snapshot) { delete(s.ledgers[1].balances, 499) },
		"a never committed in the role joined":                 func(s *snapshot) { delete(s.ledgers[0].entries, "t1") },
		"c still has prepared transactions: [assent:leftover]": func(s *snapshot) { s.ledgers[2].prepared = []string{"assent:leftover"} },
		"c still has 1 open transactions":                      func(s *snapshot) { s.ledgers[2].open = 1 },
	} {
		s := consistentSnapshot()
		plant(s)
		wantProblem(t, s, text)
	}
}
