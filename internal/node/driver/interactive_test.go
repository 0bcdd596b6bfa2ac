package driver_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// addLedger registers a real participant, in a directory that may have its data.
func (s *system) addLedger(dir, name string) *ledger.Ledger {
	s.t.Helper()
	l, err := ledger.Open(dir, name, 1, 0, nil)
	if err == nil {
		err = l.Serve(porttest.Address(s.t))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = l.Close() })
	base := l.URL() + "/assent"
	if _, err := s.driver.PutService(s.t.Context(), wire.ServiceSpec{
		Name: name, PrepareURL: base + "/prepare", CommitURL: base + "/commit", RollbackURL: base + "/rollback", StatusURL: base + "/status", ExecuteURL: base + "/execute",
		Capabilities: []string{"tombstone", "read_only"},
	}); err != nil {
		s.t.Fatal(err)
	}
	return l
}

// list reads a list in a separate transaction.
func (s *system) list(service, key string) string {
	s.t.Helper()
	op := listOp(service, "list", key, 0, wire.Shared, false)
	r := s.submit(wire.Submission{ID: driver.NewID().String(), Operations: []wire.Operation{op.Operation}})
	if r.State != "committed" && r.State != "committing" || len(r.Branches[0].Results) != 1 {
		s.t.Fatalf("list %s: %+v", key, r)
	}
	return values(r.Branches[0].Results[0])
}

// values returns the values in a list result, or else the raw result.
func values(result []byte) string {
	var l ledger.List
	if err := json.Unmarshal(result, &l); err != nil || l.Key == "" {
		return string(result)
	}
	return fmt.Sprint(l.Values)
}

func stepValues(t wire.Transaction) string {
	var all []string
	for _, r := range t.StepResults {
		all = append(all, values(r))
	}
	return strings.Join(all, ", ")
}

func listOp(service, op, key string, value int64, mode wire.LockMode, now bool) wire.StepOperation {
	payload := fmt.Sprintf(`{"op":%q,"key":%q,"value":%d}`, op, key, value)
	return wire.StepOperation{Now: now, Operation: wire.Operation{Service: service, Payload: []byte(payload), Locks: []wire.DeclaredLock{{Key: key, Mode: mode}}}}
}

// begin returns a transaction that is older than all later ones.
func (s *system) begin(b wire.BeginRequest) wire.Transaction {
	s.t.Helper()
	if b.ID == "" {
		b.ID = driver.NewID().String()
	}
	t, err := s.driver.Begin(s.t.Context(), b)
	if err != nil || t.State != "active" || !t.Interactive {
		s.t.Fatalf("begin: %+v, %v", t, err)
	}
	s.tick()
	return t
}

func (s *system) step(id string, number uint32, ops ...wire.StepOperation) wire.Transaction {
	s.t.Helper()
	t, err := s.driver.Enlist(s.t.Context(), id, wire.Step{Number: number, Operations: ops})
	if err != nil {
		s.t.Fatalf("step %d: %v", number, err)
	}
	return t
}

func code(err error) reason.Code {
	if e, ok := errors.AsType[*reason.Error](err); ok {
		return e.Code
	}
	return ""
}

func TestInteractiveRequestsAreIdempotentThroughCommit(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	s.addLedger(t.TempDir(), "b")
	tx := s.begin(wire.BeginRequest{})
	// A retried Begin returns the same transaction.
	if again, err := s.driver.Begin(t.Context(), wire.BeginRequest{ID: tx.ID}); err != nil || !again.Replayed {
		t.Errorf("begun again: %+v, %v", again, err)
	}
	if again, err := s.driver.Begin(t.Context(), wire.BeginRequest{ID: tx.ID, Timeout: time.Minute, IdleTimeout: time.Minute}); err != nil || !again.Replayed || again.Timeout != tx.Timeout {
		t.Errorf("begun again with other timeouts: %+v, %v", again, err)
	}
	if other, err := s.driver.Submit(t.Context(), wire.Submission{ID: tx.ID, Operations: []wire.Operation{op("a", "k")}}); code(err) != reason.IDConflict || other.State != "active" {
		t.Errorf("Submit with the same id: %+v, %v", other, err)
	}
	r := s.step(tx.ID, 1, listOp("a", "append", "x", 7, wire.Exclusive, true), listOp("a", "list", "x", 0, wire.Shared, true), listOp("b", "append", "y", 8, wire.Exclusive, false))
	if got := stepValues(r); got != "null, [7], " || r.StepResults[2] != nil {
		t.Errorf("results %s", got)
	}
	again := s.step(tx.ID, 1, listOp("a", "append", "x", 7, wire.Exclusive, true), listOp("a", "list", "x", 0, wire.Shared, true), listOp("b", "append", "y", 8, wire.Exclusive, false))
	if !again.Replayed || stepValues(again) != stepValues(r) {
		t.Errorf("repeated: %+v", again)
	}
	if _, err := s.driver.Enlist(t.Context(), tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{listOp("a", "list", "x", 0, wire.Shared, true)}}); code(err) != reason.StepConflict {
		t.Errorf("another step 1: %v", err)
	}
	done, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted)
	if err != nil || done.State != "committed" {
		t.Fatalf("commit: %+v, %v", done, err)
	}
	if done, err = s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted); err != nil || done.State != "committed" || !done.Replayed {
		t.Errorf("commit again: %+v, %v", done, err)
	}
	if x, y := s.list("a", "x"), s.list("b", "y"); x != "[7]" || y != "[8]" {
		t.Errorf("x %s, y %s", x, y)
	}
	// A step after the commit is rejected, and the response includes the outcome.
	late := wire.Step{Number: 9, Locks: []wire.ServiceLock{{Service: "a", DeclaredLock: wire.DeclaredLock{Key: "x"}}}}
	if r, err := s.driver.Enlist(t.Context(), tx.ID, late); code(err) != reason.AlreadyDecided || r.State != "committed" {
		t.Errorf("a late step: %+v, %v", r, err)
	}
}

// A retried step is recognized regardless of the order of its locks.
func TestRepeatedStepIsRecognized(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	lock := func(key string) wire.ServiceLock {
		return wire.ServiceLock{Service: "a", DeclaredLock: wire.DeclaredLock{Key: key}}
	}
	read := listOp("a", "list", "x", 0, wire.Shared, true)
	read.Locks = append(read.Locks, wire.DeclaredLock{Key: "w"})
	turned := read
	turned.Locks = []wire.DeclaredLock{read.Locks[1], read.Locks[0]}
	for _, key := range []string{"", "a key"} {
		tx := s.begin(wire.BeginRequest{})
		take := func(op wire.StepOperation, locks ...wire.ServiceLock) (wire.Transaction, error) {
			step := wire.Step{Number: 1, Operations: []wire.StepOperation{op}, Locks: locks}
			if key != "" {
				step.Number, step.Key = 0, key
			}
			return s.driver.Enlist(t.Context(), tx.ID, step)
		}
		if r, err := take(read, lock("z"), lock("y")); err != nil || r.Replayed {
			t.Fatalf("%+v, %v", r, err)
		}
		if r, err := take(turned, lock("y"), lock("z"), lock("y")); err != nil || !r.Replayed || len(r.StepResults) != 1 {
			t.Errorf("in another order: %+v, %v", r, err)
		}
		if r, err := take(read, lock("z")); code(err) != reason.StepConflict { // a replay would imply that these locks were granted
			t.Errorf("with other locks: %+v, %v", r, err)
		}
		if _, err := s.driver.Rollback(t.Context(), tx.ID); err != nil {
			t.Fatal(err)
		}
	}
}

// Keyed steps collide neither with numbered steps nor with each other, even if two keys have
// the same hash. Each runs once.
func TestKeyedStepsRunOnceAndNeverCollide(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	tx := s.begin(wire.BeginRequest{})
	step := func(key string, value int64) (wire.Transaction, error) {
		return s.driver.Enlist(t.Context(), tx.ID, wire.Step{Key: key, Operations: []wire.StepOperation{
			listOp("a", "append", "x", value, wire.Exclusive, true), listOp("a", "list", "x", 0, wire.Shared, true),
		}})
	}
	const one, other = "key-107741", "key-112616"
	number := func(key string) uint32 { return driver.KeyedStep(sha256.Sum256([]byte(key)), 0) }
	if number(one) != number(other) {
		t.Fatalf("%s and %s no longer collide", one, other)
	}
	for i := range 100 {
		if n := number(fmt.Sprint("key-", i)); n < 1<<31 {
			t.Fatalf("key-%d: step %d may be a client's", i, n)
		}
	}
	for i, c := range []struct {
		key      string
		value    int64
		want     string
		replayed bool
	}{
		{one, 1, "null, [1]", false},
		{other, 1, "null, [1 1]", false}, // the same body with a different key
		{"third", 2, "null, [1 1 2]", false},
		{one, 1, "null, [1]", true},
		{other, 1, "null, [1 1]", true},
	} {
		r, err := step(c.key, c.value)
		if err != nil || stepValues(r) != c.want || r.Replayed != c.replayed {
			t.Errorf("%d: %s, replayed %t, %v; want %s", i, stepValues(r), r.Replayed, err, c.want)
		}
	}
	for _, key := range []string{one, other} {
		if r, err := step(key, 9); code(err) != reason.StepConflict || !strings.Contains(err.Error(), key) {
			t.Errorf("%s with another body: %+v, %v", key, r, err)
		}
	}
	if r := s.step(tx.ID, 1, listOp("a", "list", "x", 0, wire.Shared, true)); stepValues(r) != "[1 1 2]" {
		t.Errorf("the numbered step: %s", stepValues(r))
	}
	if done, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted); err != nil || done.State != "committed" {
		t.Fatalf("Commit = %+v, %v; want committed", done, err)
	}
	if r, err := step(other, 1); code(err) != reason.AlreadyDecided || r.State != "committed" || r.StepResults != nil {
		t.Errorf("after the end: %+v, %v", r, err)
	}
	if x := s.list("a", "x"); x != "[1 1 2]" {
		t.Errorf("x %s", x)
	}
}

func TestInteractiveRejectsInvalidRequests(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	f := newFake(t, "f")
	s.register(f, nil)
	tx := s.begin(wire.BeginRequest{})
	read := listOp("a", "list", "x", 0, wire.Shared, true)
	for name, c := range map[string]struct {
		id   string
		step wire.Step
		want reason.Code
	}{
		"unknown transaction": {driver.NewID().String(), wire.Step{Number: 1, Operations: []wire.StepOperation{read}}, reason.NotFound},
		"unknown service":     {tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{listOp("nobody", "list", "x", 0, wire.Shared, true)}}, reason.UnknownService},
		"lock of an unknown service": {
			tx.ID, wire.Step{Number: 1, Locks: []wire.ServiceLock{{Service: "nobody", DeclaredLock: wire.DeclaredLock{Key: "x"}}}}, reason.UnknownService,
		},
		"no number":         {tx.ID, wire.Step{Operations: []wire.StepOperation{read}}, reason.InvalidField},
		"nothing to do":     {tx.ID, wire.Step{Number: 1}, reason.EmptyOperations},
		"cannot execute":    {tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{listOp("f", "list", "x", 0, wire.Shared, true)}}, reason.CannotExecute},
		"a malformed key":   {tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{listOp("a", "read", "x/", 0, wire.Shared, true)}}, reason.InvalidKey},
		"a range":           {tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{listOp("a", "read", "x/[1,2)", 0, wire.Shared, true)}}, reason.InvalidKey},
		"beyond the limits": {tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{read}, Refusal: reason.New(reason.TooManyKeys, "", "too many")}, reason.TooManyKeys},
	} {
		if r, err := s.driver.Enlist(t.Context(), c.id, c.step); code(err) != c.want {
			t.Errorf("%s: %+v, %v; want %s", name, r, err, c.want)
		}
	}
	if state, err := s.driver.Transaction(t.Context(), tx.ID); err != nil || state.State != "active" || len(state.Branches) != 0 {
		t.Errorf("after the rejections: %+v, %v", state, err)
	}
	one, err := s.driver.Submit(t.Context(), wire.Submission{ID: driver.NewID().String(), Operations: []wire.Operation{{Service: "f", Payload: []byte(`1`)}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.driver.Enlist(t.Context(), one.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{read}}); code(err) != reason.NotInteractive {
		t.Errorf("a step of a one-shot transaction: %v", err)
	}
	if _, err := s.driver.Commit(t.Context(), one.ID, wire.WaitDefault); code(err) != reason.NotInteractive {
		t.Errorf("commit of a one-shot transaction: %v", err)
	}
	if _, err := s.driver.Commit(t.Context(), driver.NewID().String(), wire.WaitDefault); code(err) != reason.NotFound {
		t.Errorf("commit of an unknown transaction: %v", err)
	}
	// A participant's refusal aborts the transaction.
	r := s.step(tx.ID, 1, listOp("a", "multiply", "x", 0, wire.Shared, true))
	if r.State != "aborted" && r.State != "aborting" || r.Abort.Reason != reason.ExecuteRefused || r.Abort.Service != "a" || !strings.Contains(r.Abort.Message, "multiply") {
		t.Errorf("refused by the participant: %+v", r)
	}
	if r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted); err != nil || r.State != "aborted" {
		t.Errorf("commit of an aborted one: %+v, %v", r, err)
	}
	// An empty transaction commits without any call.
	empty := s.begin(wire.BeginRequest{})
	if r, err := s.driver.Commit(t.Context(), empty.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("commit of an empty transaction: %+v, %v", r, err)
	}
}

// A dead client's locks are released after the idle timeout.
func TestIdleTimeoutReleasesLocks(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	const idle, beat = 3 * time.Second, 100 * time.Millisecond
	dead := s.begin(wire.BeginRequest{IdleTimeout: idle * 7 / 6})
	s.step(dead.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, true))
	next := s.begin(wire.BeginRequest{IdleTimeout: idle}) // waits for the lock longer than its idle timeout
	if r := s.step(next.ID, 1, listOp("a", "append", "x", 2, wire.Exclusive, true)); r.State != "active" {
		t.Fatalf("the next: %+v", r)
	}
	if r, err := s.driver.Transaction(t.Context(), dead.ID); err != nil || r.Abort == nil || r.Abort.Reason != reason.IdleTimeout {
		t.Errorf("the dead client's: %+v, %v", r, err)
	}
	for granted := time.Now(); time.Since(granted) < idle*7/6; {
		time.Sleep(beat) // simulates the client's work between heartbeats
		if _, err := s.driver.Heartbeat(t.Context(), next.ID); err != nil {
			t.Fatal(err)
		}
	}
	if r, err := s.driver.Commit(t.Context(), next.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("the living client's: %+v, %v", r, err)
	}
}

func (s *system) beginTwo() (older, younger wire.Transaction) {
	return s.begin(wire.BeginRequest{}), s.begin(wire.BeginRequest{})
}

// In a deadlock the younger transaction is aborted, and its retry keeps its age.
func TestDeadlockAbortsTheYoungerTransaction(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	older, younger := s.beginTwo()
	s.step(older.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, false))
	s.step(younger.ID, 1, listOp("a", "append", "y", 2, wire.Exclusive, false))
	var waits sync.WaitGroup
	var r wire.Transaction
	waits.Go(func() { r = s.step(younger.ID, 2, listOp("a", "append", "x", 4, wire.Exclusive, false)) })
	testkit.Await(s.t, "the younger waits", func() bool {
		page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "a", Waited: true})
		return err == nil && len(page.Locks) == 1 && page.Locks[0].Key == "x" && len(page.Locks[0].Waiters) == 1 && page.Locks[0].Holders[0].Transaction == older.ID
	})
	if r := s.step(older.ID, 2, listOp("a", "append", "y", 3, wire.Exclusive, false)); r.State != "active" {
		t.Errorf("the older: %+v", r)
	}
	waits.Wait()
	if r.Abort == nil || r.Abort.Reason != reason.Deadlock || !strings.Contains(r.Abort.Message, older.ID) {
		t.Fatalf("the younger: %+v", r)
	}
	found, err := s.driver.Deadlocks(t.Context())
	if err != nil || len(found) != 1 || found[0].Victim != younger.ID || len(found[0].Cycle) != 2 || found[0].Restarted {
		t.Errorf("deadlocks: %+v, %v", found, err)
	}
	retry := s.begin(wire.BeginRequest{RetryOf: younger.ID})
	if !retry.Age.Equal(r.Age) {
		t.Errorf("age of the retry = %v, want the victim's %v", retry.Age, r.Age)
	}
	if r, err := s.driver.Commit(t.Context(), older.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("the older: %+v, %v", r, err)
	}
}

// An older transaction wounds a younger holder that has not requested its commit.
func TestOlderTransactionWoundsAYoungerLockHolder(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	older, younger := s.beginTwo()
	s.step(younger.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, true))
	if r := s.step(older.ID, 1, listOp("a", "append", "x", 2, wire.Exclusive, true)); r.State != "active" {
		t.Fatalf("the older: %+v", r)
	}
	r, err := s.driver.Transaction(t.Context(), younger.ID)
	if err != nil || r.Abort == nil || r.Abort.Reason != reason.Wounded || r.Abort.Service != "a" ||
		!strings.Contains(r.Abort.Message, older.ID) || !strings.Contains(r.Abort.Message, "a/x (X)") {
		t.Errorf("the younger: %+v, %v", r.Abort, err)
	}
	if r, err := s.driver.Commit(t.Context(), older.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("the older: %+v, %v", r, err)
	}
}

// The lock wait limit applies to each step and each one-shot transaction separately. Time
// between steps does not count.
func TestLockWaitBeyondTheLimitAborts(t *testing.T) {
	s := start(t, func(c *shard.Config) { c.MaxLockWaitUs = 100_000 })
	s.addLedger(t.TempDir(), "a")
	older, younger := s.beginTwo()
	s.step(older.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, false))
	s.step(younger.ID, 1, listOp("a", "append", "y", 1, wire.Exclusive, false))
	for {
		_, err := s.driver.Heartbeat(t.Context(), younger.ID)
		if err != nil {
			t.Fatal(err)
		}
		r, err := s.driver.Transaction(t.Context(), younger.ID)
		if err != nil || r.Abort != nil {
			t.Fatalf("without a lock wait: %+v, %v", r, err)
		}
		if time.Since(r.Began) > 200*time.Millisecond {
			break
		}
	}
	waited := "waited for 100 ms (the lock wait limit) for a/x (X) behind transaction " + older.ID
	r := s.step(younger.ID, 2, listOp("a", "append", "x", 2, wire.Exclusive, false))
	if r.Abort == nil || r.Abort.Reason != reason.LockTimeout || r.Abort.Message != waited || r.Abort.Service != "a" {
		t.Errorf("a step: %+v", r)
	}
	op := listOp("a", "append", "x", 3, wire.Exclusive, false)
	r = s.submit(wire.Submission{ID: driver.NewID().String(), Operations: []wire.Operation{op.Operation}})
	if r.Abort == nil || r.Abort.Reason != reason.LockTimeout || r.Abort.Message != waited {
		t.Errorf("in one request: %+v", r)
	}
	if r, err := s.driver.Commit(t.Context(), older.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("the older: %+v, %v", r, err)
	}
}

// When two readers both upgrade to write, the younger is aborted. With update locks, it waits
// instead.
func TestUpdateLocksPreventUpgradeDeadlocks(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	for _, mode := range []wire.LockMode{wire.Shared, wire.Update} {
		older, younger := s.beginTwo()
		lock := func(tx wire.Transaction) {
			l := wire.ServiceLock{Service: "a", DeclaredLock: wire.DeclaredLock{Key: "x", Mode: mode}}
			if _, err := s.driver.Enlist(t.Context(), tx.ID, wire.Step{Number: 1, Locks: []wire.ServiceLock{l}}); err != nil {
				t.Error(err)
			}
		}
		write := func(tx wire.Transaction) wire.Transaction {
			r := s.step(tx.ID, 2, listOp("a", "append", "x", int64(rand.Uint32()), wire.Exclusive, false))
			if r.Abort != nil {
				return r
			}
			r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted)
			if err != nil {
				t.Error(err)
			}
			return r
		}
		var waits sync.WaitGroup
		var r wire.Transaction
		lock(older)
		waits.Go(func() {
			lock(younger)
			r = write(younger)
		})
		if mode == wire.Shared { // both read; the younger waits to write
			testkit.Await(s.t, "the younger waits", func() bool {
				page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "a", Waited: true})
				return err == nil && len(page.Locks) == 1 && len(page.Locks[0].Holders) == 2
			})
		}
		if r := write(older); r.State != "committed" {
			t.Errorf("mode %d: the older: %+v", mode, r)
		}
		waits.Wait()
		if mode == wire.Shared && (r.Abort == nil || r.Abort.Reason != reason.Deadlock) || mode == wire.Update && r.State != "committed" {
			t.Errorf("mode %d: the younger: %+v", mode, r)
		}
	}
}

// Transactions resume after a restart, and the participant replays the results of operations
// that it has executed.
func TestInteractiveTransactionResumesAfterRestart(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	tx := s.begin(wire.BeginRequest{})
	op := listOp("a", "append", "x", 5, wire.Exclusive, true)
	read := listOp("a", "list", "x", 0, wire.Exclusive, true)
	s.step(tx.ID, 1, op, read)
	s.restart()
	if r := s.step(tx.ID, 1, op, read); stepValues(r) != "null, [5]" || !r.Replayed {
		t.Errorf("after a restart: %+v", r)
	}
	if r := s.step(tx.ID, 2, read); stepValues(r) != "[5]" {
		t.Errorf("the next step: %s", r.StepResults)
	}
	if r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("commit: %+v, %v", r, err)
	}
	if x := s.list("a", "x"); x != "[5]" {
		t.Errorf("x %s", x)
	}
}

// A participant restart loses its executed operations, which aborts the transaction.
func TestParticipantRestartAbortsInteractiveTransaction(t *testing.T) {
	s := start(t, func(c *shard.Config) { c.PrepareBackoffUs = 1_000 })
	dir := t.TempDir()
	l := s.addLedger(dir, "a")
	one, two := s.begin(wire.BeginRequest{}), s.begin(wire.BeginRequest{})
	s.step(one.ID, 1, listOp("a", "append", "x", 1, wire.Exclusive, true))
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = s.addLedger(dir, "a")
	if r := s.step(one.ID, 2, listOp("a", "append", "x", 2, wire.Exclusive, true)); r.Abort == nil || r.Abort.Reason != reason.ExecutionLost {
		t.Errorf("a further step: %+v", r)
	}
	s.step(two.ID, 1, listOp("a", "append", "x", 3, wire.Exclusive, true))
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	s.addLedger(dir, "a")
	if r, err := s.driver.Commit(t.Context(), two.ID, wire.WaitCompleted); err != nil || r.Abort == nil || r.Abort.Reason != reason.ExecutionLost {
		t.Errorf("commit: %+v, %v", r, err)
	}
	if x := s.list("a", "x"); x != "[]" {
		t.Errorf("x %s", x)
	}
}

// A rollback that overtakes Begin prevents the transaction from starting, and later steps
// report the abort.
func TestRollbackBeforeBeginPreventsTheTransaction(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	id := driver.NewID().String()
	if r, err := s.driver.Rollback(t.Context(), id); err != nil || r.State != "aborted" {
		t.Fatalf("Rollback = %+v, %v; want aborted", r, err)
	}
	if r, err := s.driver.Begin(t.Context(), wire.BeginRequest{ID: id}); err != nil || r.State != "aborted" {
		t.Errorf("begin: %+v, %v", r, err)
	}
	if r := s.step(id, 1, listOp("a", "append", "x", 1, wire.Exclusive, true)); r.State != "aborted" || r.Abort.Reason != reason.ClientRollback {
		t.Errorf("a step: %+v", r)
	}
	if r, err := s.driver.Commit(t.Context(), id, wire.WaitDefault); err != nil || r.State != "aborted" {
		t.Errorf("commit: %+v, %v", r, err)
	}
}

// With WaitNone, Commit returns as soon as the request is durable.
func TestCommitWithWaitNoneReturnsBeforeTheDecision(t *testing.T) {
	s := start(t, nil)
	f := newFake(t, "f")
	release := make(chan struct{})
	f.answer = func(phase string) (int, string) {
		if phase == "prepare" {
			<-release
		}
		return 200, testkit.Agree(phase)
	}
	s.register(f, nil)
	tx := s.begin(wire.BeginRequest{})
	s.step(tx.ID, 1, wire.StepOperation{Operation: wire.Operation{Service: "f", Payload: []byte(`1`)}})
	if r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitNone); err != nil || r.State != "preparing" {
		t.Errorf("Commit = %+v, %v; want preparing", r, err)
	}
	close(release)
	if r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Errorf("Commit = %+v, %v; want committed", r, err)
	}
}

// Keys are locked in their declared modes. Without declared keys, the whole service is locked
// exclusively.
func TestKeysAreLockedInTheirDeclaredModes(t *testing.T) {
	s := start(t, nil)
	s.addLedger(t.TempDir(), "a")
	for _, c := range []struct {
		locks []wire.DeclaredLock
		want  string
	}{
		{nil, "a:X"},
		{[]wire.DeclaredLock{{Key: "k"}}, "a:IX a/k:X"},
		{[]wire.DeclaredLock{{Key: "k", Mode: wire.Update}}, "a:IX a/k:U"},
		{[]wire.DeclaredLock{{Key: "k", Mode: wire.Shared}}, "a:IS a/k:S"},
		{[]wire.DeclaredLock{{Key: wire.WholeService, Mode: wire.Shared}}, "a:S"},
		{[]wire.DeclaredLock{{Key: wire.WholeService, Mode: wire.Update}, {Key: "k"}}, "a:UIX a/k:X"},
	} {
		tx := s.begin(wire.BeginRequest{})
		op := listOp("a", "append", "k", 1, wire.Exclusive, false)
		op.Locks = c.locks
		if _, err := s.driver.Enlist(t.Context(), tx.ID, wire.Step{Number: 1, Operations: []wire.StepOperation{op}}); err != nil {
			t.Fatal(err)
		}
		page, err := s.driver.Locks(t.Context(), wire.LockQuery{Service: "a"})
		if err != nil {
			t.Fatal(err)
		}
		var held []string
		for _, l := range page.Locks {
			held = append(held, strings.TrimSuffix(l.Service+"/"+l.Key, "/")+":"+l.Holders[0].Mode)
		}
		if got := strings.Join(held, " "); got != c.want {
			t.Errorf("%+v: held %s, want %s", c.locks, got, c.want)
		}
		if _, err := s.driver.Rollback(t.Context(), tx.ID); err != nil {
			t.Fatal(err)
		}
	}
}

// RetryOf must not name a committed transaction, a one-shot transaction, or one with a
// different home shard.
func TestRetryOfRejectsIneligibleTransactions(t *testing.T) {
	s := startShards(t, testShards, nil)
	f := newFake(t, "f")
	s.register(f, nil)
	work := wire.Operation{Service: "f", Payload: []byte(`1`)}
	at := func(home uint32) string { return idAt(home) }
	done := s.begin(wire.BeginRequest{ID: at(1)})
	s.step(done.ID, 1, wire.StepOperation{Operation: work})
	if r, err := s.driver.Commit(t.Context(), done.ID, wire.WaitCompleted); err != nil || r.State != "committed" {
		t.Fatalf("Commit = %+v, %v; want committed", r, err)
	}
	whole, err := s.driver.Submit(t.Context(), wire.Submission{ID: at(1), Operations: []wire.Operation{work}})
	if err != nil {
		t.Fatal(err)
	}
	open := s.begin(wire.BeginRequest{ID: at(1)})
	if _, err := s.driver.Rollback(t.Context(), open.ID); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		b    wire.BeginRequest
		want reason.Code
	}{
		"a committed one":     {wire.BeginRequest{ID: at(1), RetryOf: done.ID}, reason.AlreadyCommitted},
		"a submission":        {wire.BeginRequest{ID: at(1), RetryOf: whole.ID}, reason.NotInteractive},
		"one of another home": {wire.BeginRequest{ID: at(2), RetryOf: open.ID}, reason.InvalidField},
	} {
		if r, err := s.driver.Begin(t.Context(), c.b); code(err) != c.want {
			t.Errorf("retry of %s: %+v, %v; want %s", name, r, err, c.want)
		}
		if r, err := s.driver.Rollback(t.Context(), c.b.ID); err != nil || r.Age != (time.Time{}) {
			t.Errorf("retry of %s has begun: %+v, %v", name, r, err)
		}
	}
	retry := wire.BeginRequest{ID: at(1), RetryOf: open.ID}
	first := s.begin(retry)
	if !first.Age.Equal(open.Age) {
		t.Errorf("age of the retry = %v, want the first attempt's %v", first.Age, open.Age)
	}
	if again := s.begin(retry); !again.Replayed {
		t.Errorf("the same begin again: %+v", again)
	}
}

// A commit is rejected while a step is executing, even if that step's caller has left. A
// timeout in the meantime names the unresponsive service.
func TestCommitIsRejectedWhileStepRuns(t *testing.T) {
	s := start(t, nil)
	f := newFake(t, "f")
	f.answer = func(phase string) (int, string) {
		if phase == "execute" {
			return 500, "the disk is full"
		}
		return 200, testkit.Agree(phase)
	}
	s.register(f, func(spec *wire.ServiceSpec) { spec.ExecuteURL = f.srv.URL + "/execute" })
	step := wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: wire.Operation{Service: "f", Payload: []byte(`1`)}, Now: true}}}
	tx := s.begin(wire.BeginRequest{Timeout: time.Minute})
	ctx, cancel := context.WithCancel(t.Context())
	var asks sync.WaitGroup
	asks.Go(func() { _, _ = s.driver.Enlist(ctx, tx.ID, step) })
	testkit.Await(s.t, "f receives an execute", func() bool { return f.count("execute") > 0 })
	cancel()
	asks.Wait()
	if r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitDefault); code(err) != reason.StepPending {
		t.Errorf("commit while it executes: %+v, %v", r, err)
	}
	if r, err := s.driver.Rollback(t.Context(), tx.ID); err != nil || r.Abort == nil {
		t.Errorf("rollback while it executes: %+v, %v", r, err)
	}
	for timeout := 300 * time.Millisecond; ; timeout *= 2 {
		tx := s.begin(wire.BeginRequest{Timeout: timeout})
		_, _ = s.driver.Enlist(t.Context(), tx.ID, step)
		r, err := s.driver.Transaction(t.Context(), tx.ID)
		if f.count("execute "+tx.ID) < 2 && timeout < time.Minute {
			continue // try a longer timeout: only a second call to f proves that f's first response arrived in time
		}
		if err != nil || r.Abort == nil || r.Abort.Reason != reason.Timeout || r.Abort.Service != "f" || !strings.Contains(r.Abort.Message, "no result from f") || !strings.Contains(r.Abort.Message, "500") {
			t.Errorf("%+v, %v", r.Abort, err)
		}
		break
	}
	if n := f.count("prepare"); n > 0 {
		t.Errorf("%d prepares", n)
	}
}

// A key has a limited number of waiters. The next one is rejected if the key is at its home
// shard, and aborted otherwise.
func TestWaitersPerKeyAreLimited(t *testing.T) {
	const limit = 2
	for _, shards := range []uint32{1, testShards} {
		t.Run(fmt.Sprintf("%d shards", shards), func(t *testing.T) {
			s := startShards(t, shards, func(c *shard.Config) { c.MaxKeyWaiters = limit })
			s.addLedger(t.TempDir(), "a")
			there := txn.LockShard("a", "k", 1, shards)
			begin := func(home uint32) string {
				return s.begin(wire.BeginRequest{ID: driver.NewID().WithHome(home, shards).String(), IdleTimeout: time.Minute}).ID
			}
			lock := wire.Step{Number: 1, Locks: []wire.ServiceLock{{Service: "a", DeclaredLock: wire.DeclaredLock{Key: "k"}}}}
			holder := begin(there)
			if _, err := s.driver.Enlist(t.Context(), holder, lock); err != nil {
				t.Fatal(err)
			}
			var waiters sync.WaitGroup
			for range limit {
				id := begin(there)
				waiters.Go(func() {
					if r, err := s.driver.Enlist(t.Context(), id, lock); err != nil || r.Abort == nil {
						t.Errorf("Enlist = %+v, %v; want an abort", r, err)
					}
				})
				testkit.Await(s.t, "it waits", func() bool {
					r, err := s.driver.Transaction(t.Context(), id)
					return err == nil && r.WaitsFor != nil
				})
				defer func() {
					if _, err := s.driver.Rollback(t.Context(), id); err != nil {
						t.Error(err)
					}
				}()
			}
			near := begin(there)
			_, err := s.driver.Enlist(t.Context(), near, lock)
			wantCode(t, err, reason.TooManyWaiters)
			if r, err := s.driver.Transaction(t.Context(), near); err != nil || r.State != "active" {
				t.Errorf("the rejected transaction = %+v, %v; want active", r, err)
			}
			if shards > 1 {
				far := begin((there + 1) % shards)
				r, err := s.driver.Enlist(t.Context(), far, lock)
				if err != nil || r.Abort == nil || r.Abort.Reason != reason.TooManyWaiters || r.Abort.Service != "a" || !strings.Contains(r.Abort.Message, "a/k") {
					t.Errorf("one more from another shard: %+v, %v", r.Abort, err)
				}
			}
			t.Cleanup(waiters.Wait)
		})
	}
}
