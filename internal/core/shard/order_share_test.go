package shard

import (
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// offerOrdered submits a message of 1,000 bytes with an order key, and returns its rejection, if any. No call gets a response.
func (r *runTester) offerOrdered(service, key string) *reason.Error {
	a := &txn.Action{Name: "send", Kind: txn.Retriable, Order: key}
	b := &txn.Begin{Branches: []txn.BeginBranch{{Service: service, Generation: 1, Ops: [][]byte{make([]byte, 1000)}, Action: a}}}
	command := txn.AppendBegin(nil, b)
	if err := r.sh.fullOutbox(command); err != nil {
		return err
	}
	if err := r.sh.memoryFull(command); err != nil {
		return err
	}
	r.submit(b)
	return nil
}

// fillKey submits messages with one order key until one is rejected.
func (r *runTester) fillKey(key string) (accepted int, err *reason.Error) {
	for ; accepted < 10_000; accepted++ {
		if err := r.offerOrdered("m", key); err != nil {
			return accepted, err
		}
	}
	r.t.Fatal("no message is rejected")
	return 0, nil
}

func TestBlockedOrderKeyLeavesRoomForOthers(t *testing.T) {
	for name, test := range map[string]struct {
		limit func(*runTester)
		code  reason.Code
		text  string
	}{
		"count":  {func(r *runTester) { r.sh.cfg.MaxOutboxActions = 400 }, reason.OutboxFull, "outbox"},
		"bytes":  {func(r *runTester) { r.sh.cfg.MaxOutboxBytes = 400_000 }, reason.OutboxFull, "outbox"},
		"memory": {func(r *runTester) { r.step(memoryOf(r.sh, 2<<20)) }, reason.Overloaded, "memory"},
	} {
		r := newRunTester(t, 0)
		test.limit(r)
		_, err := r.fillKey("blocked")
		if err.Code != test.code || !strings.Contains(err.Message, `"blocked"`) || !strings.Contains(err.Message, test.text) {
			t.Errorf("%s: %v", name, err)
		}
		if r.offerOrdered("m", "a"+txn.OrderSeparator+"blocked") == nil {
			t.Errorf("%s: a message with a second key is accepted", name)
		}
		for i := range 40 {
			if err := r.offerOrdered("m", strconv.Itoa(i%2)); err != nil {
				t.Fatalf("%s: another key gets %v", name, err)
			}
		}
		for r.respondAll(Executed) > 0 {
			continue
		}
		command := txn.AppendBegin(nil, &txn.Begin{Branches: []txn.BeginBranch{
			{Service: "m", Generation: 1, Ops: [][]byte{{1}}, Action: &txn.Action{Name: "send", Kind: txn.Retriable, Order: "blocked"}},
		}})
		if uses := r.sh.State().OrderKeyUses(command); len(uses) > 0 {
			t.Errorf("%s: the empty outbox has %+v", name, uses)
		}
	}
}

func TestOrderKeyIsChargedForItsWholeTransactions(t *testing.T) {
	r := newRunTester(t, 0)
	b := &txn.Begin{Branches: []txn.BeginBranch{
		{Service: "n", Generation: 1, Ops: [][]byte{make([]byte, 50_000)}, Action: &txn.Action{Name: "send", Kind: txn.Retriable}},
		{Service: "m", Generation: 1, Ops: [][]byte{{1}}, Action: &txn.Action{Name: "send", Kind: txn.Retriable, Order: "blocked"}},
	}}
	r.submit(b)
	uses := r.sh.State().OrderKeyUses(txn.AppendBegin(nil, b))
	if want := r.sh.State().MemoryAt("m"); len(uses) != 1 || uses[0].Memory != want || want < 50_000 {
		t.Errorf("the key uses %+v, and its service %d bytes", uses, want)
	}
}

func TestOneOrderKeyMayFillTheOutboxInAnOutage(t *testing.T) {
	r := newRunTester(t, 0)
	r.sh.cfg.MaxOutboxActions = 80
	r.commit(1, "k", "1")
	r.commit(1, "last to succeed", "1")
	r.end(CallDone{Undelivered: true, Cause: failure.Silent})
	r.pass(1000)
	r.end(CallDone{Response: Executed})
	r.pass(20_000_000)
	r.end(CallDone{Undelivered: true, Cause: failure.Silent})
	if accepted, _ := r.fillKey("k"); 1+accepted != 80 {
		t.Errorf("the key has %d messages", 1+accepted)
	}
}

func TestOneMessageThatLooksLikeAnOutageLeavesRoomForOthers(t *testing.T) {
	for name, fail := range map[string]func(*runTester){
		"its receiver drops the connection": func(r *runTester) { r.end(CallDone{Cause: failure.Silent}) },
		"another key has succeeded since": func(r *runTester) {
			r.end(CallDone{Cause: failure.Unavailable})
			r.pass(20_000_000)
			retry := r.inFlight
			r.inFlight = nil
			r.commit(1, "other", "1")
			r.respondAll(Executed)
			r.inFlight = retry
			r.end(CallDone{Cause: failure.Unavailable})
		},
	} {
		r := newRunTester(t, 0)
		r.sh.cfg.MaxOutboxActions = 80
		r.commit(1, "k", "1")
		fail(r)
		if _, err := r.fillKey("k"); !strings.Contains(err.Message, `"k"`) {
			t.Errorf("%s: the rejection does not name the key: %v", name, err)
		}
		if err := r.offerOrdered("m", "other"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestSmallOrderKeyIsNotBlamedForAnotherBacklog(t *testing.T) {
	r := newRunTester(t, 0)
	r.step(memoryOf(r.sh, 2<<20))
	for r.offerOrdered("other", "") == nil {
		continue
	}
	for range 20 {
		if err := r.offerOrdered("m", "busy"); err != nil {
			t.Fatal(err)
		}
	}
}
