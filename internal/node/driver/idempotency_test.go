package driver_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const orderKey = "order/4711"

func keyed(id, key string) wire.Submission {
	return wire.Submission{ID: id, IdempotencyKey: key, Operations: []wire.Operation{op("a", "k"), op("b", "k")}, Wait: wire.WaitCompleted, Timeout: time.Minute}
}

// oldIDFor is like oldID, for a transaction with an idempotency key.
func (s *archiving) oldIDFor(key string) string {
	s.last = s.last.Add(time.Millisecond)
	return driver.NewIDAt(s.last).ForKey(key).String()
}

// startWithServices returns a system that retains its outcomes, and the first of its services a and b.
func startWithServices(t *testing.T) (*system, *fake) {
	t.Parallel()
	s, a := startShards(t, 2, nil), newFake(t, "a")
	s.register(a, nil)
	s.register(newFake(t, "b"), nil)
	return s, a
}

func TestConcurrentRequestsWithOneKeyCommitOnce(t *testing.T) {
	s, a := startWithServices(t)
	var prepares atomic.Int32
	a.script(func(phase string) (int, string) {
		if phase == "prepare" && prepares.Add(1) <= 2 {
			return http.StatusOK, `{"vote":"no","reason":"not yet"}`
		}
		return http.StatusOK, testkit.Agree(phase)
	})
	results := make([]wire.Transaction, 16)
	var all sync.WaitGroup
	for i := range results {
		all.Go(func() {
			var err error
			if results[i], err = s.driver.Submit(t.Context(), keyed("", orderKey)); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	aborted, replayed, committed := 0, 0, map[string]bool{}
	for _, got := range results {
		if got.Abort != nil {
			aborted++
			continue
		}
		if committed[got.ID] = true; got.Replayed {
			replayed++
		}
	}
	if aborted != 2 || replayed != 13 || len(committed) != 1 {
		t.Errorf("got %d aborts, %d replays and the commits %v; want 2, 13 and one commit", aborted, replayed, committed)
	}
}

func TestOpenTransactionHoldsItsIdempotencyKey(t *testing.T) {
	s, _ := startWithServices(t)
	begin := wire.BeginRequest{IdempotencyKey: orderKey, Timeout: time.Hour, IdleTimeout: time.Hour}
	holder, err := s.driver.Begin(t.Context(), begin)
	if err != nil {
		t.Fatal(err)
	}
	s.restart()
	testkit.Await(s.t, "a wait for the holder times out", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		got, err := s.driver.Begin(ctx, begin)
		if err == nil {
			t.Fatalf("%s began beside the holder", got.ID)
		}
		return errors.Is(err, &reason.Error{Code: reason.IdempotencyKeyInUse}) && strings.Contains(err.Error(), holder.ID)
	})
	_, err = s.driver.Submit(t.Context(), keyed("", orderKey))
	wantCode(t, err, reason.IdempotencyKeyConflict)
	if hint := wire.ReasonOf(err).Hint; !strings.Contains(hint, "transactions:outcome") {
		t.Errorf("the hint does not say how to learn the outcome: %s", hint)
	}
	if got, err := s.driver.Begin(t.Context(), wire.BeginRequest{ID: holder.ID, IdempotencyKey: orderKey}); err != nil || got.State != "active" {
		t.Errorf("a retry with the holder's id: got %q, %v; want it to be active", got.State, err)
	}

	var waiter sync.WaitGroup
	defer waiter.Wait()
	waiter.Go(func() {
		if got, err := s.driver.Begin(t.Context(), begin); err != nil || got.ID != holder.ID || !got.Replayed {
			t.Errorf("got %+v, %v; want a replay of %s", got, err, holder.ID)
		}
	})
	if _, err := s.driver.Commit(t.Context(), holder.ID, wire.WaitCompleted); err != nil {
		t.Error(err)
	}
}

func TestArchivedTransactionHoldsItsIdempotencyKey(t *testing.T) {
	s := startArchiving(t, 2, true)
	shop := wire.WithCaller(t.Context(), wire.Caller{Name: "shop"})
	expiredID, abortedID := s.oldIDFor(orderKey), s.oldIDFor(orderKey)
	_, began := s.driver.Begin(shop, wire.BeginRequest{ID: abortedID, IdempotencyKey: orderKey})
	_, aborted := s.driver.Rollback(shop, abortedID)
	s.awaitArchived(abortedID)
	first := keyed(s.oldIDFor(orderKey), orderKey)
	first.Operations[0].Payload = []byte(`"\u003c"`)
	_, err := s.driver.Submit(shop, first)
	if err := errors.Join(began, aborted, err); err != nil {
		t.Fatal(err)
	}
	s.awaitArchived(first.ID)
	s.restart()

	other, err := s.driver.Submit(wire.WithCaller(t.Context(), wire.Caller{Name: "mall"}), keyed("", orderKey))
	if err != nil || other.Replayed {
		t.Errorf("another identity got %+v, %v; want a transaction of its own", other, err)
	}
	for _, when := range []string{"at first", "after a service was removed"} {
		for _, id := range []string{"", first.ID, expiredID} {
			retry := keyed(id, orderKey)
			retry.Operations[0].Payload = []byte(`"<"`)
			if got, err := s.driver.Submit(shop, retry); err != nil || got.ID != first.ID || !got.Replayed || got.IdempotencyKey != orderKey {
				t.Errorf("%s, with the id %q: got %+v, %v; want a replay of %s", when, id, got, err, first.ID)
			}
		}
		_, err = s.driver.Submit(shop, keyed("", orderKey))
		wantCode(t, err, reason.IdempotencyKeyConflict)
		_, _ = s.driver.DeleteService(t.Context(), "b") // fails the second time
	}
	if got, err := s.driver.Begin(shop, wire.BeginRequest{ID: abortedID, IdempotencyKey: orderKey}); err != nil || got.State != "aborted" {
		t.Errorf("a retry of the aborted id: got %q, %v; want its own outcome", got.State, err)
	}
	for _, q := range []wire.SearchQuery{{IdempotencyKey: orderKey}, {LabelValue: orderKey}} {
		if got, want := s.search(q), []string{abortedID, first.ID, other.ID}; !slices.Equal(got, want) {
			t.Errorf("the search %+v found %v, want %v", q, got, want)
		}
	}
}

func TestIdempotencyKeyIsFoundWhileItIsArchived(t *testing.T) {
	s := startArchiving(t, 1, true)
	for i := range 20 {
		key := "order/" + strconv.Itoa(i)
		first := s.submit(keyed(s.oldIDFor(key), key))
		for got := first; !got.Archived; {
			if got = s.submit(keyed("", key)); got.ID != first.ID {
				t.Fatalf("%s ran as %s, and again as %s", key, first.ID, got.ID)
			}
		}
	}
}

func TestResolvedHazardKeepsItsIdempotencyKey(t *testing.T) {
	s := startArchiving(t, 1, true)
	s.a.script(func(phase string) (int, string) {
		if phase == "prepare" {
			return http.StatusOK, `{"vote":"no","reason":"no"}`
		}
		return http.StatusConflict, `{"outcome":"committed"}`
	})
	first := s.submit(keyed(s.oldIDFor(orderKey), orderKey))
	_, err := s.driver.Submit(t.Context(), keyed("", orderKey))
	wantCode(t, err, reason.IdempotencyKeyHazard)
	if _, err := s.driver.Resolve(t.Context(), first.ID, wire.Resolution{Note: "completed by hand"}); err != nil {
		t.Fatal(err)
	}
	s.awaitArchived(first.ID)
	_, err = s.driver.Submit(t.Context(), keyed("", orderKey))
	wantCode(t, err, reason.IdempotencyKeyHazard)
}

func TestIdempotencyKeyIsForgottenWithoutHistory(t *testing.T) {
	s := startArchiving(t, 1, false)
	first := s.submit(keyed(s.oldIDFor(orderKey), orderKey))
	testkit.Await(s.t, "the key runs again", func() bool { return s.submit(keyed("", orderKey)).ID != first.ID })
}

func TestIdempotencyKeyMustMatchItsID(t *testing.T) {
	s, _ := startWithServices(t)
	_, err := s.driver.Submit(t.Context(), keyed(driver.NewID().ForKey("another").String(), orderKey))
	wantCode(t, err, reason.InvalidField)

	id := driver.NewID().ForKey(orderKey).String()
	s.submit(keyed(id, ""))
	_, err = s.driver.Submit(t.Context(), keyed(id, orderKey))
	wantCode(t, err, reason.IDConflict)
}

func TestKeyedRetryMayReorderJSONMembers(t *testing.T) {
	payment := func(id, payload string) wire.Submission {
		s := keyed(id, orderKey)
		s.Operations[0].Payload = []byte(payload)
		return s
	}
	const first = `{"c":9007199254740993,"b":2,"a":1}`
	retry := func(t *testing.T, d *driver.Driver, firstID string) {
		for _, id := range []string{"", firstID} {
			got, err := d.Submit(t.Context(), payment(id, `{"b":2,"a":1,"c":9007199254740993}`))
			if err != nil || got.ID != firstID || !got.Replayed {
				t.Errorf("with the id %q: got %+v, %v; want a replay", id, got, err)
			}
		}
		_, err := d.Submit(t.Context(), payment("", `{"b":2,"a":1,"c":9007199254740992}`))
		wantCode(t, err, reason.IdempotencyKeyConflict)
	}
	t.Run("in memory", func(t *testing.T) {
		s, _ := startWithServices(t)
		retry(t, s.driver, s.submit(payment("", first)).ID)
	})
	t.Run("archived", func(t *testing.T) {
		s := startArchiving(t, 1, true)
		id := s.submit(payment(s.oldIDFor(orderKey), first)).ID
		s.awaitArchived(id)
		s.restart()
		retry(t, s.driver, id)
	})
}

func TestBeginThatOnlyReadsFreesItsHeader(t *testing.T) {
	s, _ := startWithServices(t)
	reader := newFake(t, "reader")
	reader.script(func(string) (int, string) { return http.StatusOK, `{"vote":"read_only"}` })
	s.register(reader, func(spec *wire.ServiceSpec) { spec.Capabilities = []string{"tombstone", "read_only"} })
	run := func(services ...string) wire.Transaction {
		t.Helper()
		begun, err := s.driver.Begin(t.Context(), wire.BeginRequest{IdempotencyKey: orderKey, HeaderKey: true})
		testkit.NoError(t, err)
		if begun.Replayed {
			return begun
		}
		for _, service := range services {
			_, err = s.driver.Enlist(t.Context(), begun.ID, wire.Step{Key: service, Operations: []wire.StepOperation{{Operation: op(service, "k")}}})
			testkit.NoError(t, err)
		}
		committed, err := s.driver.Commit(t.Context(), begun.ID, wire.WaitCompleted)
		testkit.NoError(t, err)
		return committed
	}
	for _, services := range [][]string{{"reader"}, {"reader"}, nil} {
		if got := run(services...); got.Replayed || got.State != wire.TxnCommitted {
			t.Fatalf("a read at %v got %+v", services, got)
		}
		wantKeyOutcome(t.Context(), t, s.driver, wire.KeyNoRecord, "")
	}
	first := run("reader", "a")
	if again := run("reader", "a"); first.Replayed || !again.Replayed || again.ID != first.ID {
		t.Errorf("a write got %+v, and its retry %+v", first, again)
	}
	wantKeyOutcome(t.Context(), t, s.driver, wire.KeyCommitted, first.ID)
}

// An HTTP library may generate a header for each request.
func TestBeginWithAnotherHeaderMayRetry(t *testing.T) {
	s, _ := startWithServices(t)
	begin := func(attempt int, retryOf string) (wire.Transaction, error) {
		header := "request/" + strconv.Itoa(attempt)
		return s.driver.Begin(t.Context(), wire.BeginRequest{IdempotencyKey: header, HeaderKey: true, RetryOf: retryOf})
	}
	const attempts = 8 // enough for keys in the same shard, and in different ones
	last, err := begin(0, "")
	testkit.NoError(t, err)
	for attempt := 1; attempt <= attempts; attempt++ {
		_, err = s.driver.Rollback(t.Context(), last.ID)
		testkit.NoError(t, err)
		last, err = begin(attempt, last.ID)
		testkit.NoError(t, err)
	}
	_, err = s.driver.Enlist(t.Context(), last.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: op("a", "k")}}})
	testkit.NoError(t, err)
	_, err = s.driver.Commit(t.Context(), last.ID, wire.WaitCompleted)
	testkit.NoError(t, err)
	for attempt := range attempts {
		if _, err := begin(attempt, last.ID); !errors.Is(err, &reason.Error{Code: reason.AlreadyCommitted}) {
			t.Errorf("a retry of a committed transaction with header %d: %v", attempt, err)
		}
	}
}

// submitUnknown runs a local commit with orderKey, which aborts because its database has forgotten the outcome.
func (s *archiving) submitUnknown() wire.Transaction {
	s.registerDecider(s.t, "shop", shopIdentity, localcommit.Forgotten)
	order := localOrder()
	order.ID = s.oldIDFor(orderKey)
	return testkit.Value(s.driver.Commit(s.t.Context(), s.wantMark(s.t, order).ID, wire.WaitCompleted))(s.t)
}

func TestFreedKeyStaysFreeInTheHistory(t *testing.T) {
	s := startArchiving(t, 1, true)
	first := s.submitUnknown()
	_, err := s.driver.Submit(t.Context(), keyed("", orderKey))
	wantCode(t, err, reason.IdempotencyKeyHazard)
	if hint := wire.ReasonOf(err).Hint; !strings.Contains(hint, "assent txn resolve "+first.ID+" --no-effect") {
		t.Errorf("the hint lacks the remedy: %s", hint)
	}
	got, err := s.driver.Resolve(t.Context(), first.ID, wire.Resolution{Note: "no charge", NoEffect: true})
	if err != nil || !got.KeyFreed || got.KeyFreeable || got.Hazard {
		t.Fatalf("got %+v, %v", got, err)
	}
	s.awaitArchived(first.ID)
	wantKeyOutcome(t.Context(), t, s.driver, wire.KeyAborted, first.ID)
	retry := s.submit(keyed("", orderKey))
	wantKeyOutcome(t.Context(), t, s.driver, wire.KeyCommitted, retry.ID)
}

func TestArchivedHazardSaysWhyItsKeyCannotBeFreed(t *testing.T) {
	s := startArchiving(t, 1, true)
	first := s.submitUnknown()
	testkit.Value(s.driver.Resolve(t.Context(), first.ID, wire.Resolution{Note: "seen"}))(t)
	s.awaitArchived(first.ID)
	_, err := s.driver.Resolve(t.Context(), first.ID, wire.Resolution{Note: "no charge", NoEffect: true})
	if wantCode(t, err, reason.NotAHazard); !strings.Contains(err.Error(), "moved to the history") {
		t.Errorf("got %v", err)
	}
	_, err = s.driver.Submit(t.Context(), keyed("", orderKey))
	if wantCode(t, err, reason.IdempotencyKeyHazard); strings.Contains(wire.ReasonOf(err).Hint, "--no-effect") {
		t.Errorf("the hint names a remedy that cannot work: %v", err)
	}
}
