package shard

import (
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A service that owes no response is always admitted, so only the total stops many unresponsive ones.
func TestOpenTransactionsAreLimitedAcrossUnresponsiveServices(t *testing.T) {
	d := newSteady(t, 1)
	d.s.cfg.MaxOpenTransactions = 10
	for n := range 100 {
		if err := d.submit(d.id(n, 0, 1), nil, "silent"+strconv.Itoa(n)).Err; err != nil {
			t.Fatalf("transaction %d: %v", n, err)
		}
		d.pass(1000)
	}
	if err := d.submit(d.id(100, 0, 1), nil, "other").Err; err == nil || err.Code != reason.Overloaded {
		t.Errorf("at ten times the limit: got %v, want OVERLOADED", err)
	}
}

func TestIdentityCannotTakeTheLastPlacesThroughManyServices(t *testing.T) {
	const limit, free = 160, 5
	d := leads(t, 1)
	for n := range byte(limit - free) {
		d.open(Token(n+1), homedID(0, 1, n), 60_000)
	}
	d.s.cfg.MaxOpenTransactions = limit
	admit := func(owner, service string) *reason.Error {
		return d.s.admitWork(&newWork{Demand: &Demand{Lanes: []Lane{{Service: service}}}, owner: owner})
	}
	for n := range free {
		if err := admit("batch", strconv.Itoa(n)); err != nil {
			t.Fatalf("transaction %d: %v", n, err)
		}
	}
	if err := admit("batch", "unused"); err == nil || err.Details["identity"] != "batch" {
		t.Errorf("beyond its share: got %v, want a rejection that names the identity", err)
	}
	if err := admit("shop", "unused"); err != nil {
		t.Errorf("another identity: %v", err)
	}
}

func TestTimeForWaitingDependsOnTheWork(t *testing.T) {
	s := New(DefaultConfig())
	prepared, action := Lane{Service: "bank"}, Lane{Service: "hotel", Action: "book"}
	submission := func(lanes ...Lane) *newWork {
		return &newWork{Demand: &Demand{TimeoutMs: 60_000, Lanes: lanes}}
	}
	step := func(earlier int) *newWork {
		return &newWork{Demand: &Demand{}, run: &run{t: &txn.Txn{Steps: make([]txn.Step, earlier)}, deadlineUs: 60_000_000}}
	}
	atBank, atHotel := serviceQueue(prepared, 60_000, false), serviceQueue(action, 60_000, false)
	for _, c := range []struct {
		name    string
		work    *newWork
		queue   queueID
		seconds int64
	}{
		{"a prepared operation", submission(prepared, action), atBank, 60},
		{"an action beside it", submission(prepared, action), atHotel, 5},
		{"an action alone", submission(action), atHotel, 60},
		{"the log", submission(prepared), queueID{cause: CauseNode}, 15},
		{"a first step", step(0), atBank, 10},
		{"a later step", step(1), atBank, 15},
	} {
		if got := s.budgetUs(c.work, c.queue); got != c.seconds*1_000_000 {
			t.Errorf("%s: got %d us, want %d s", c.name, got, c.seconds)
		}
	}
}

func TestAcceptableWaitDependsOnTheQueue(t *testing.T) {
	const budgetUs = 3_000_000
	growing := period{entered: 100, served: 10}
	for _, c := range []struct {
		name    string
		queue   backlog
		percent int64
	}{
		{"steady", backlog{}, 80},
		{"growing", backlog{current: growing}, 50},
		{"after rejecting similar work", backlog{overloadedUntilUs: 1, overloadedBudgetUs: budgetUs / 3}, 10},
		{"after rejecting far more urgent work", backlog{overloadedUntilUs: 1, overloadedBudgetUs: budgetUs/3 - 1}, 80},
		{"slow when idle", backlog{current: growing, baseUs: budgetUs / 2}, 75},
		{"very slow when idle", backlog{current: growing, baseUs: budgetUs}, 80},
	} {
		if got := c.queue.limitUs(0, budgetUs, user{}); got != budgetUs*c.percent/100 {
			t.Errorf("%s: got %d us, want %d%% of %d", c.name, got, c.percent, budgetUs)
		}
	}
}

func TestOutboxIsLimitedInBytes(t *testing.T) {
	d := newSteady(t, 1)
	d.s.cfg.MaxOutboxBytes = 25_000
	for range 2 {
		if err := d.offer(d.newActions(txn.Retriable, 10_000, "down")); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.offer(d.newActions(txn.Retriable, 10_000, "down")); err == nil || err.Code != reason.OutboxFull {
		t.Errorf("a message that does not fit: got %v, want OUTBOX_FULL", err)
	}
	if err := d.offer(d.newActions(txn.Retriable, 1000, "down")); err != nil {
		t.Errorf("a message that fits: %v", err)
	}
}

func TestCallsThatOvertakeHangingMessagesAreLimited(t *testing.T) {
	m := newMailer(t, func(string, int) (CallDone, int64) { return CallDone{TimedOut: true}, 600_000 })
	for range 60 {
		m.post("hangs")
		m.run(1000)
	}
	if got, want := m.callCount(), minWindow+maxOvertaking; got != want {
		t.Errorf("%d calls are in flight, want %d", got, want)
	}
}

func TestOnlyFirstAttemptsGetTheShardsPartOfAHighLimit(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Shards = 2
	s := New(cfg)
	for kind, want := range map[queueKind]int{firstAttempts: 250, retries: 64, retriesAfterTimeout: 64} {
		q := &sendQueue{queueName: queueName{kind: kind}}
		for range 10 {
			s.adapt(q, &pending{}, &CallDone{Answer: Executed, MaxInFlight: 1000}, true)
		}
		if q.window != want {
			t.Errorf("queue of kind %d: %d calls at once, want %d", kind, q.window, want)
		}
	}
}

func TestCallsArePacedWhileMessagesFail(t *testing.T) {
	const runMs = 50
	m := newMailer(t, func(string, int) (CallDone, int64) { return CallDone{Answer: Indefinite}, 1 })
	for range 400 {
		m.post("fails")
	}
	m.run(runMs)
	if got, want := len(m.calls), minWindow+runMs*1000/failingPaceUs; got != want {
		t.Errorf("%d messages were attempted, want %d", got, want)
	}
}

func TestRequestsThatEndTransactionsAreRejectedAtTwiceTheLimit(t *testing.T) {
	s := newSteady(t, 1).s
	s.cfg.MaxWaitingRequests = 10
	for waiting, want := range map[int]bool{19: true, 20: false} {
		s.requests.waiting = waiting
		if got := s.admitEnd(1); got != want {
			t.Errorf("beside %d requests: accepted = %t, want %t", waiting, got, want)
		}
	}
}

func TestStepIsNotRejectedForAQueueThatItOvertakes(t *testing.T) {
	const key = "bank/accounts/1"
	bank := Lane{Service: "bank"}
	atBank, atKey := serviceQueue(bank, 0, false), queueID{cause: CauseKey, name: key}
	holding := func(held string) *txn.Txn {
		return &txn.Txn{Keys: txn.Keys(append([]byte{byte(lock.X), byte(len(held))}, held...))}
	}
	for _, c := range []struct {
		name       string
		txn        *txn.Txn
		overloaded queueID
		accepted   bool
	}{
		{"uses another service", &txn.Txn{Branches: []txn.Branch{{Service: "shop"}}}, atBank, false},
		{"uses the service", &txn.Txn{Branches: []txn.Branch{{Service: "bank"}}}, atBank, true},
		{"holds another key", holding(key + "0"), atKey, false},
		{"holds the key", holding(key), atKey, true},
		{"holds its parent", holding("bank/accounts"), atKey, true},
		{"holds its child", holding(key + "/cards"), atKey, true},
		{"is a retry, at a key", &txn.Txn{AgeMs: 1, BeganMs: 2}, atKey, true},
		{"is a retry, at a service", &txn.Txn{AgeMs: 1, BeganMs: 2}, atBank, false},
	} {
		s := newSteady(t, 1).s
		slow := period{served: 1, tookUs: 1_000_000}
		*s.backlog(c.overloaded) = backlog{length: 100, waitUs: 100_000_000, periods: []period{slow, slow}}
		err := s.admitWork(&newWork{
			Demand: &Demand{Lanes: []Lane{bank}}, locks: []lock.Need{{Key: key, Mode: lock.X}},
			run: &run{t: c.txn, deadlineUs: s.now.MonoUs + 10_000_000},
		})
		if (err == nil) != c.accepted {
			t.Errorf("a transaction that %s: got %v, want accepted = %t", c.name, err, c.accepted)
		}
	}
}

func TestLocksAndPayloadsOfOpenTransactionsCountAsMemory(t *testing.T) {
	estimate := func(locks, payloadBytes int) int64 {
		b := &txn.Begin{Branches: []txn.BeginBranch{{Service: "bank", Generation: 1, Ops: [][]byte{make([]byte, payloadBytes)}}}}
		for i := range locks {
			b.Locks = append(b.Locks, lock.Need{Key: "bank/accounts/" + strconv.Itoa(i), Mode: lock.X})
		}
		b.Locks = lock.Fold(b.Locks)
		m := newMailer(t, func(string, int) (CallDone, int64) { return CallDone{}, 1 })
		m.submit(b)
		return m.sh.State().Memory().Open
	}
	for name, c := range map[string]struct{ got, want int64 }{
		"1,000 locks":         {estimate(1000, 1), 300_000},
		"a payload of 100 KB": {estimate(0, 100_000), 340_000},
	} {
		if c.got < c.want*9/10 || c.got > c.want*11/10 {
			t.Errorf("%s: %d bytes, want about %d", name, c.got, c.want)
		}
	}
}

func TestCachedResultsAreLimitedInBytes(t *testing.T) {
	m := newMailer(t, func(string, int) (CallDone, int64) {
		return CallDone{Answer: VoteReadOnly, Results: [][]byte{make([]byte, 1000)}}, 1
	})
	m.sh.cfg.MaxResultBytes = 2500
	for range 5 {
		m.submit(&txn.Begin{Branches: []txn.BeginBranch{{Service: "bank", Generation: 1, Ops: [][]byte{[]byte("1")}}}})
	}
	m.run(1000)
	if got := len(m.sh.kept.byID); got != 2 {
		t.Errorf("the results of %d transactions are cached, want 2", got)
	}
}
