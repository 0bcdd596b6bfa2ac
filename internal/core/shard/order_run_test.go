package shard

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// runTester is a shard whose calls get a response only when the test gives one. The simulator of package order covers
// several shards.
type runTester struct {
	*mailer
	slots    uint32
	inFlight []Call
}

func newRunTester(t *testing.T, slots uint32) *runTester {
	r := &runTester{mailer: newMailer(t, nil), slots: slots}
	r.respondTo = func(c *Call) CallDone {
		r.inFlight = append(r.inFlight, *c)
		return CallDone{}
	}
	return r
}

// commit commits n transactions with one message each, and returns their ids.
func (r *runTester) commit(n int, key, payload string) (ids []txnid.ID) {
	a := &txn.Action{Name: "send", Kind: txn.Retriable, Order: key, InRuns: !strings.Contains(key, txn.OrderSeparator)}
	for range n {
		ids = append(ids, r.submit(&txn.Begin{Branches: []txn.BeginBranch{{Service: "m", Generation: 1, Ops: [][]byte{[]byte(payload)}, Action: a}}}))
	}
	return ids
}

// respondAll gives the same response to all calls in flight, and returns the number of calls that follow.
func (r *runTester) respondAll(response ResponseKind) int {
	calls := r.inFlight
	r.inFlight = nil
	for i := range calls {
		r.respondOne(&calls[i], response)
	}
	return len(r.inFlight)
}

func (r *runTester) respondOne(c *Call, response ResponseKind) {
	r.step(&CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: response, RunSlots: r.slots})
}

// pass lets time pass without any response.
func (r *runTester) pass(us int64) {
	r.nowUs += us
	r.step(&Tick{})
}

func TestEachFollowerNamesItsPredecessor(t *testing.T) {
	r := newRunTester(t, 512)
	ids := r.commit(5, "k", "1")
	if n := r.respondAll(Executed); n != 4 {
		t.Fatalf("%d calls follow the first message, want 4", n)
	}
	for i, c := range r.inFlight {
		want := ids[i]
		if i == 0 {
			want = txnid.ID{}
		}
		if c.ID != ids[i+1] || c.AfterID != want || !c.InRuns {
			t.Errorf("call %d is %+v", i, c)
		}
	}
	if r.respondAll(Executed) != 0 || r.sh.State().TotalOutboxSize() != 0 || len(r.sh.ordering.busy)+len(r.sh.ordering.followers) != 0 {
		t.Errorf("something is left:\n%s", r.sh)
	}
}

func TestRunsAreLimited(t *testing.T) {
	for name, test := range map[string]struct {
		slots        uint32
		key, payload string
		want         int
	}{
		"by count":          {4096, "k", "1", maxRunMessages},
		"by bytes":          {4096, "k", strings.Repeat("1", maxRunBytes/100), 100},
		"by slots":          {64, "k", "1", 1 + 64/2*3/4},
		"without slots":     {0, "k", "1", 1},
		"with several keys": {4096, "k" + txn.OrderSeparator + "l", "1", 1},
	} {
		r := newRunTester(t, test.slots)
		r.commit(2*maxRunMessages, test.key, test.payload)
		if n := r.respondAll(Executed); n != test.want {
			t.Errorf("%s: %d calls at once, want %d", name, n, test.want)
		}
	}
}

func TestRestOfAFailedRunGoesSingly(t *testing.T) {
	r := newRunTester(t, 512)
	r.commit(5, "k", "1")
	r.respondAll(Executed)
	head := r.inFlight[0]
	r.inFlight = r.inFlight[1:]
	if n := r.respondAll(Indefinite); n != 0 || r.sh.Health("m").FailingMessages+r.sh.Health("m").Failures != 0 {
		t.Fatalf("%d failed followers are repeated, and the health is %+v", n, r.sh.Health("m"))
	}
	r.commit(3, "k", "1")
	r.inFlight = []Call{head}
	var sizes []int
	for len(r.inFlight) > 0 {
		sizes = append(sizes, r.respondAll(Executed))
	}
	if want := []int{1, 1, 1, 3, 0}; !slices.Equal(sizes, want) {
		t.Errorf("the calls go in groups of %v, want %v", sizes, want)
	}
}

func TestBlockedKeyReturnsItsSlots(t *testing.T) {
	r := newRunTester(t, 64)
	r.commit(100, "blocked", "1")
	whole := r.respondAll(Executed)
	r.inFlight = nil
	r.pass(runLeaseUs)
	r.commit(100, "other", "1")
	if n := r.respondAll(Executed); n != whole {
		t.Errorf("the other key's run has %d messages, want %d", n, whole)
	}
}

// The call of a follower may still take effect, so an operator must see it.
func TestFollowerInFlightIsDroppedOnlyByForce(t *testing.T) {
	r := newRunTester(t, 512)
	id := r.commit(3, "k", "1")[2]
	r.respondAll(Executed)
	settle := func() *reason.Error {
		r.sh.Step(r.time(), &Settle{Token: 99, ID: id, Reason: "unwanted", DryRun: true})
		defer r.step(&Tick{})
		for _, reply := range r.sh.Ready().Replies {
			if reply.Token == 99 {
				return reply.Err
			}
		}
		t.Fatal("no reply")
		return nil
	}
	if b := r.sh.view(r.sh.State().Get(id), false).Branches[0]; !b.Calling || b.Queued {
		t.Errorf("the follower is shown as %+v", b)
	}
	if err := settle(); err == nil || err.Code != reason.StillAnswers {
		t.Errorf("in flight: got %v", err)
	}
	r.respondOne(&r.inFlight[1], Indefinite)
	if err := settle(); err != nil {
		t.Errorf("after its failure: got %v", err)
	}
}

func TestHealthNamesTheKeyThatIsFurthestBehind(t *testing.T) {
	const secondUs = 1_000_000
	r := newRunTester(t, 0)
	old := r.commit(4, "old", "1")
	r.pass(ticketMarkUs)
	sinceMs := r.time().WallMs
	r.pass(10 * secondUs)
	r.commit(9, "new", "1")
	r.pass(10 * secondUs)
	if got, want := r.sh.Health("m").OrderLag, (OrderLag{Key: "m/old", Head: old[0], Behind: 3, SinceMs: sinceMs, BlockedKeys: 1}); got != want {
		t.Errorf("blocked: got %+v, want %+v", got, want)
	}
	r.respondAll(Executed)
	want := OrderLag{Key: "m/old", Head: old[1], Behind: 2, SinceMs: sinceMs, MovedMs: r.time().WallMs}
	if got := r.sh.Health("m").OrderLag; got != want {
		t.Errorf("moving: got %+v, want %+v", got, want)
	}
	for len(r.inFlight) > 0 {
		r.respondAll(Executed)
	}
	if got := r.sh.Health("m").OrderLag; got != (OrderLag{}) {
		t.Errorf("drained: got %+v", got)
	}
}

// A late request gives a delivered transaction a new place. A message that followed it from there could be stored at once,
// before the messages ahead of that place.
func TestRunEndsAtThePlaceOfADeliveredTransaction(t *testing.T) {
	const key = "m/k"
	cfg := DefaultConfig()
	cfg.Shards, cfg.Shard = 2, txn.OrderShard(key, 2)
	m, home := newMailer(t, nil), 1-cfg.Shard
	m.sh, m.index = New(cfg), 0
	m.step(&Lead{Term: 1})
	var ids [6]txnid.ID
	receive := func(kind MessageKind, indices ...int) {
		for _, i := range indices {
			message := &Message{Kind: kind, From: home, To: cfg.Shard, ID: ids[i], Key: key, Keys: []string{key}, Open: 512}
			if kind == MessageReady {
				message.Token, message.Open = m.sh.State().QueuePlace(ids[i]).Ticket, 1
			}
			m.step(message)
		}
	}
	for i := range ids {
		ids[i] = m.newID().WithHome(home, 2)
	}
	receive(MessageReserve, 0, 1, 2, 3, 4)
	receive(MessageDequeue, 0)
	receive(MessageReady, 2, 3, 4)
	receive(MessageDequeue, 2)
	receive(MessageReserve, 2, 5)
	receive(MessageReady, 5)
	receive(MessageDequeue, 1)
	var followers []txnid.ID
	for _, message := range m.sent {
		if message.Kind == MessageFollow {
			followers = append(followers, message.ID)
		}
	}
	if !slices.Equal(followers, ids[4:5]) {
		t.Errorf("the followers are %v, want only %v", followers, ids[4])
	}
}

// The receiver may have such a transaction's message from the old cluster, and would store its follower at once.
func TestRunEndsBeforeATransactionThatWasUndecidedInTheBackup(t *testing.T) {
	r := newRunTester(t, 512)
	ids := r.commit(5, "k", "1")
	r.sh.State().Get(ids[3]).UndecidedInBackup = true
	if n := r.respondAll(Executed); n != 2 || r.inFlight[1].ID != ids[2] {
		t.Fatalf("the run has the calls %+v, want only the two ahead of that transaction", r.inFlight)
	}
	for _, id := range ids[3:] {
		if n := r.respondAll(Executed); n != 1 || r.inFlight[0].ID != id || !r.inFlight[0].AfterID.IsZero() {
			t.Fatalf("got the calls %+v, want only that of %s, without a predecessor", r.inFlight, id)
		}
	}
}

func TestHealthCountsTheKeysThatABlockHasReached(t *testing.T) {
	r := newRunTester(t, 0)
	for _, keys := range []string{"a\nb", "b\nc", "c\nd", "a", "d", "moving", "moving", "moving"} {
		r.commit(1, keys, "1")
	}
	r.pass(ticketMarkUs)
	if n := r.sh.Health("m").OrderLag.BlockedKeys; n != 0 {
		t.Errorf("%d keys are blocked at once", n)
	}
	r.pass(orderBlockedUs)
	r.inFlight = r.inFlight[1:]
	r.end(CallDone{Response: Executed})
	if n := r.sh.Health("m").OrderLag.BlockedKeys; n != 4 {
		t.Errorf("%d keys are blocked, want a to d", n)
	}
}
