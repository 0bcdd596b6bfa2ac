package shard

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

const hotKey = "bank/account/1"

// hotAccount is a cluster whose first shard has the locks, and whose last is the home of every transaction.
type hotAccount struct {
	shards []*steady
	home   *steady
	begun  int
	// stuck is the transaction of a reservation. Its commit calls get the response in the field confirm.
	stuck   txnid.ID
	confirm ResponseKind
}

func eachHotAccount(t *testing.T, test func(*testing.T, *hotAccount)) {
	for _, shards := range []uint32{1, 2} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			h := &hotAccount{confirm: Indefinite}
			for i := range shards {
				cfg := DefaultConfig()
				cfg.Shard, cfg.Shards = i, shards
				h.home = &steady{t: t, s: New(cfg), replies: map[Token]Reply{}, said: map[MessageKind]int{}, keep: true}
				h.home.lead()
				h.shards = append(h.shards, h.home)
			}
			h.shards[0].step(&PutService{Token: 1, Service: &txn.Service{Name: "bank"}})
			h.stuck = h.begin(lock.C, hotKey)
			h.pass(10)
			test(t, h)
		})
	}
}

func (h *hotAccount) begin(mode lock.Mode, keys ...string) txnid.ID {
	h.begun++
	branch := txn.BeginBranch{Service: "bank", Generation: 1, Ops: [][]byte{[]byte(`1`)}}
	if mode == lock.C {
		branch.Commuting = []uint32{0}
	}
	var needs []lock.Need
	for _, key := range keys {
		needs = append(needs, lock.Need{Key: key, Mode: mode})
	}
	cfg := &h.home.s.cfg
	b := txn.Begin{ID: h.home.id(h.begun, cfg.Shard, cfg.Shards), TimeoutMs: 600_000, Branches: []txn.BeginBranch{branch}}
	if cfg.Shard == 0 {
		b.Locks = lock.Normalize(needs)
	} else {
		b.Foreign = []txn.LockPart{{Needs: lock.Normalize(needs)}}
	}
	h.home.step(&Submit{Token: Token(h.begun + 1), ID: b.ID, Begin: txn.AppendBegin(nil, &b), Wait: WaitNone})
	return b.ID
}

// pass lets time pass, with a latency of up to 10 ms for messages and calls.
func (h *hotAccount) pass(ms int) {
	for range ms / 10 {
		for _, d := range h.shards {
			d.pass(10)
			messages, calls := d.messages, d.calls
			d.messages, d.calls = nil, nil
			for i := range messages {
				h.shards[messages[i].To].step(&messages[i])
			}
			for i := range calls {
				if c := &calls[i]; c.ID == h.stuck && c.Phase == PhaseCommit {
					d.step(&CallDone{ID: c.ID, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Response: h.confirm})
				} else {
					d.answerCall(c)
				}
			}
		}
	}
}

func (h *hotAccount) want(what string, id txnid.ID, status txn.Status) {
	h.home.t.Helper()
	got := h.home.s.State().Get(id)
	if got.Status != status || got.Abort != nil && got.Abort.Reason != reason.LockTimeout {
		h.home.t.Fatalf("%s is %s with the abort %+v, want %s", what, got.Status, got.Abort, status)
	}
}

func TestWaiterForStuckReservationDoesNotHoldBackPayments(t *testing.T) {
	eachHotAccount(t, func(_ *testing.T, h *hotAccount) {
		reader, payment := h.begin(lock.S, hotKey), h.begin(lock.C, hotKey)
		h.pass(2000)
		h.want("the reader, during a short failure,", reader, txn.Active)
		h.want("the payment behind it", payment, txn.Active)
		h.pass(2000)
		h.want("the reader", reader, txn.Aborted)
		h.want("the payment", payment, txn.Committed)

		for _, c := range []struct {
			mode lock.Mode
			keys []string
			pays string
		}{
			{lock.S, []string{hotKey}, hotKey},
			{lock.X, []string{hotKey}, hotKey},
			{lock.S, []string{"bank"}, "bank/account/2"},
			{lock.S, []string{"bank/account/0", hotKey}, "bank/account/0"},
		} {
			waiter, payment := h.begin(c.mode, c.keys...), h.begin(lock.C, c.pays)
			h.pass(150) // less than the interval of the periodic check
			h.want(fmt.Sprint("the waiter of ", c), waiter, txn.Aborted)
			h.want(fmt.Sprint("the payment of ", c), payment, txn.Committed)
		}
	})
}

func TestNewLeaderEndsWaitForStuckReservation(t *testing.T) {
	eachHotAccount(t, func(_ *testing.T, h *hotAccount) {
		reader, payment := h.begin(lock.S, hotKey), h.begin(lock.C, hotKey)
		h.pass(1000)
		for _, d := range h.shards {
			d.step(&StepDown{})
			d.lead()
		}
		h.pass(4000)
		h.want("the reader", reader, txn.Aborted)
		h.want("the payment", payment, txn.Committed)
	})
}

func TestReaderThatDelaysNoPaymentWaitsForStuckReservation(t *testing.T) {
	eachHotAccount(t, func(_ *testing.T, h *hotAccount) {
		reader, writer := h.begin(lock.S, hotKey), h.begin(lock.X, hotKey)
		h.pass(10_000)
		h.want("the reader", reader, txn.Active)
		h.confirm = Acknowledged
		h.pass(20_000)
		h.want("the reader", reader, txn.Committed)
		h.want("the writer", writer, txn.Committed)
	})
}
